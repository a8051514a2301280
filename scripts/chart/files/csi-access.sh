# Keeps a working token for volumes, and the cluster's authority, in the Secret $NAME (docs/reference/csi.md).
# Its pod runs this every minute. A run that is interrupted is made good by the next.
set -eu
host=$KUBERNETES_SERVICE_HOST
case $host in *:*) host="[$host]" ;; esac
url=https://$host:$KUBERNETES_SERVICE_PORT/api/v1/namespaces/$(cat "$ACCOUNT/namespace")/secrets/$NAME
CAIRN_TOKEN=$(cat "$ADMIN_TOKEN_FILE")
export CAIRN_TOKEN

# Calls the Secret, with the lines of curl's config on stdin. No token is in a command line.
call() {
  { echo "header = \"authorization: Bearer $(cat "$ACCOUNT/token")\"" && cat; } |
    curl -fsS --noproxy '*' --max-time 20 --cacert "$ACCOUNT/ca.crt" --config - "$url?pretty=false"
}
stored() { printf '%s\n' "$secret" | sed -n "s|.*\"$1\":\"\([A-Za-z0-9+/=]*\)\".*|\1|p" | base64 -d; }
store() {
  printf '%s\n' 'request = PATCH' 'header = "content-type: application/merge-patch+json"' \
    "data = {\"data\":{\"$1\":\"$(printf '%s\n' "$2" | base64 -w0)\"}}" | call > /dev/null
  echo "the Secret $NAME has a new $1"
}
# Runs a command, and succeeds if that fails with the code $1. Any other failure ends this run.
fails_with() {
  code=$1 && shift
  if answer=$(cairn "$@" --json); then return 1; fi
  case $answer in *"\"code\":\"$code\""*) return 0 ;; esac
  echo "$answer" >&2 && exit 1
}

secret=$(call < /dev/null)
if [ -n "$HAS_OWN_AUTHORITY" ]; then
  authority=$(cairn tls ca) || { echo "the driver waits for the cluster's authority; if it has no TLS, set tls.auto=false" >&2 && exit 1; }
  [ "$authority" = "$(stored ca-cert.pem)" ] || store ca-cert.pem "$authority"
  CAIRN_CA=$HOME/ca-cert.pem
  export CAIRN_CA
  printf '%s\n' "$authority" > "$CAIRN_CA"
fi

# Only the cluster's own refusal replaces a token, and never an outage.
admin_token=$CAIRN_TOKEN
CAIRN_TOKEN=$(stored token)
[ -z "$CAIRN_TOKEN" ] || fails_with NOT_ALLOWED volume list || exit 0
CAIRN_TOKEN=$admin_token
fails_with NOT_FOUND token delete "$NAME" || echo "the former token $NAME is revoked"
token=$(cairn token create "$NAME" --grant 'volume:pvc-*:rw')
store token "$token"
