# One node with a key and a bucket, for development and CI (docs/deployment.md):
#   (umask 077 && echo CAIRN_S3_SECRET_KEY=$(openssl rand -hex 20) >> scripts/containers/.env)
#   docker compose -f scripts/containers/compose.single.yaml up --wait
name: cairn-single

services:
  cairn:
    image: ${CAIRN_IMAGE:-cairn}
    environment:
      CAIRN_SINGLE: "1"
      CAIRN_S3_ACCESS_KEY: ${CAIRN_S3_ACCESS_KEY:-developer}
      CAIRN_S3_SECRET_KEY: ${CAIRN_S3_SECRET_KEY:?put the output of openssl rand -hex 20 into .env beside this file}
      CAIRN_S3_BUCKETS: ${CAIRN_S3_BUCKETS:-uploads}
    # S3 and the console.
    ports: ["127.0.0.1:7105:7105", "127.0.0.1:7107:7107"]
    volumes: ["data:/data"]
    init: true
    restart: unless-stopped
    stop_grace_period: 30s
    healthcheck:
      test: cairn node probe || exit 1
      interval: 5s
      timeout: 10s
      start_period: 10m

volumes:
  data:
