# Three nodes on one machine (docs/deployment.md):
#   export CAIRN_SECRET=$(openssl rand -hex 32)
#   docker compose -f scripts/containers/compose.yaml up -d
name: cairn

x-settings: &settings
  CAIRN_PEERS: a=a,b=b,c=c
  CAIRN_SECRET: ${CAIRN_SECRET:?set it to the output of openssl rand -hex 32, and keep it}

x-node: &node
  image: ${CAIRN_IMAGE:-cairn}
  init: true
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  # The binary unpacks its LMDB addon there.
  tmpfs: ["/tmp:exec,mode=1777,size=64m"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 65536

services:
  a:
    <<: *node
    environment: { <<: *settings, CAIRN_NAME: a }
    volumes: ["a:/data"]
    ports:
      ["127.0.0.1:7102:7102", "127.0.0.1:7103:7103", "127.0.0.1:7105:7105", "127.0.0.1:7106:7106"]
  b:
    <<: *node
    environment: { <<: *settings, CAIRN_NAME: b }
    volumes: ["b:/data"]
  c:
    <<: *node
    environment: { <<: *settings, CAIRN_NAME: c }
    volumes: ["c:/data"]

volumes:
  a:
  b:
  c:
