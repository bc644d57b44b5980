# The command-line tool and agent as an image, for hosts without a program that embeds bruit:
#
#     docker build --file packaging/docker/Dockerfile --tag bruit .

FROM rust:1-slim AS build
WORKDIR /bruit
COPY . .
# The tool brings its C library, so the image needs only a shell, for the commands of --event-handler.
RUN cargo rustc --release --package bruit-cli --bin bruit -- -C target-feature=+crt-static -C strip=symbols

FROM busybox:stable
# For seeds that begin with wss://.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /bruit/target/release/bruit /bin/bruit
USER 65532:65532
EXPOSE 18946/tcp 18946/udp
HEALTHCHECK --interval=10s --timeout=5s --start-period=10s CMD ["bruit", "members", "--expect-alive", "1"]
ENTRYPOINT ["bruit"]
CMD ["agent"]
