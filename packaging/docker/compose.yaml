# Three members that find each other by the name of their service:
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
  # The user of the image has to be able to read it.
  bruit.key:
    file: ./bruit.key
