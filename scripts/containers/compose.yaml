# Three nodes on one machine (docs/deployment.md):
#   (umask 077 && echo CAIRN_SECRET=$(openssl rand -hex 32) > scripts/containers/.env)
#   docker compose -f scripts/containers/compose.yaml up --wait
# Compose reads the file .env for every command. The variable may also come from the shell.
name: cairn

x-settings: &settings
  CAIRN_PEERS: a=a,b=b,c=c
  CAIRN_SECRET: ${CAIRN_SECRET:?put the output of openssl rand -hex 32 into .env beside this file}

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
  healthcheck:
    test: cairn node probe || exit 1
    interval: 5s
    timeout: 10s
    start_period: 10m

# The volumes have the long form, since Compose reads `a:/data` as a path on a Windows drive.
services:
  a:
    <<: *node
    environment: { <<: *settings, CAIRN_NAME: a }
    volumes: [{ type: volume, source: a, target: /data }]
    ports:
      ["127.0.0.1:7102:7102", "127.0.0.1:7103:7103", "127.0.0.1:7105:7105", "127.0.0.1:7106:7106"]
  b:
    <<: *node
    environment: { <<: *settings, CAIRN_NAME: b }
    volumes: [{ type: volume, source: b, target: /data }]
    ports:
      ["127.0.0.1:7202:7102", "127.0.0.1:7203:7103", "127.0.0.1:7205:7105", "127.0.0.1:7206:7106"]
  c:
    <<: *node
    environment: { <<: *settings, CAIRN_NAME: c }
    volumes: [{ type: volume, source: c, target: /data }]
    ports:
      ["127.0.0.1:7302:7102", "127.0.0.1:7303:7103", "127.0.0.1:7305:7105", "127.0.0.1:7306:7106"]

volumes:
  a:
  b:
  c:
