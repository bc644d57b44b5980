# An image with the CLI and the agent:
#
#     docker build --file packaging/docker/Dockerfile --tag bruit .

FROM rust:1-slim AS build
WORKDIR /bruit
COPY . .
# The binary is static. The image needs a shell only for --event-handler commands.
RUN cargo rustc --release --package bruit-cli --bin bruit -- -C target-feature=+crt-static -C strip=symbols
RUN apt-get update && apt-get install -y --no-install-recommends python3 && mkdir /licenses && cp LICENSE-* /licenses && \
    python3 packaging/licenses.py --package bruit-cli --target "$(rustc --print host-tuple)" >/licenses/LICENSE-THIRD-PARTY

FROM busybox:stable
# For wss:// seeds.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /bruit/target/release/bruit /bin/bruit
COPY --from=build /licenses /usr/share/doc/bruit
# A new volume inherits this owner.
RUN mkdir -p /var/lib/bruit && chown 65532:65532 /var/lib/bruit
USER 65532:65532
EXPOSE 18946/tcp 18946/udp
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s CMD ["bruit", "members", "--expect-alive", "1"]
ENTRYPOINT ["bruit"]
CMD ["agent"]
