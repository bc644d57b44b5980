# Three members that discover each other through the service name:
#
#     openssl rand -base64 32 >packaging/docker/bruit.key
#     docker compose --file packaging/docker/compose.yaml up --detach
#     docker compose --file packaging/docker/compose.yaml exec bruit bruit members

services:
  bruit:
    image: bruit
    build:
      context: ../..
      dockerfile: packaging/docker/Dockerfile
    command: [agent, --join, bruit]
    environment:
      BRUIT_KEY_FILE: /run/secrets/bruit.key
    secrets: [bruit.key]
    deploy:
      replicas: 3
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

secrets:
  # Must be readable by user 65532.
  bruit.key:
    file: ./bruit.key
