# Three durable voters with a map and a log. In this directory:
#
#     (umask 027; openssl rand -base64 32 >bruit.key) && sudo chgrp 65532 bruit.key
#     docker compose build bruit-0
#     docker compose up --detach --wait
#     docker compose exec bruit-0 bruit lock nightly -- echo hello
#
# To apply a change of agent.conf or bruit.key, run this for each member:
#
#     docker compose exec bruit-0 kill -HUP 1
#
# Do not use `docker compose kill --signal HUP`. Docker takes any signal for a manual stop, and no longer restarts the member.

x-member: &member
  image: bruit
  environment:
    BRUIT_CONFIG: /etc/bruit/agent.conf
    BRUIT_KEY_FILE: /etc/bruit/bruit.key
  healthcheck:
    test: [CMD, bruit, health]
    interval: 10s
    start_period: 1m
  # Forwards signals to the agent, and reaps the orphans of event handlers.
  init: true
  restart: unless-stopped
  # The agent allows 10 s for leaving, and 10 s for stopping.
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# The whole directory is mounted, because a mounted file keeps its old contents when an editor replaces it.
services:
  bruit-0:
    <<: *member
    build: {context: ../.., dockerfile: packaging/docker/Dockerfile}
    command: [agent, --node, bruit-0]
    volumes: ["./:/etc/bruit:ro", "bruit-0:/var/lib/bruit"]
  bruit-1:
    <<: *member
    command: [agent, --node, bruit-1]
    volumes: ["./:/etc/bruit:ro", "bruit-1:/var/lib/bruit"]
  bruit-2:
    <<: *member
    command: [agent, --node, bruit-2]
    volumes: ["./:/etc/bruit:ro", "bruit-2:/var/lib/bruit"]

volumes:
  bruit-0: {}
  bruit-1: {}
  bruit-2: {}
