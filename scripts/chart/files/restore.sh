# Restores a backup as the first node, if every node is empty (docs/reference/chart.md).
# The others then join it. A run that is interrupted goes on at the next start.
set -eu
# `node run` founds no cluster beside a folder of this name.
work=$CAIRN_DIR/unfinished-restore
restored=$work/$CAIRN_NAME
first=${CAIRN_PEERS%%,*}
skip() { echo "nothing is restored: $1"; exit 0; }
health() { curl -sS --insecure --noproxy '*' --max-time 10 "$1://${2#*://}/health"; }
probe() {
  # Empty nodes with --tls auto have no common authority yet. The request carries no token.
  if [ -n "${MAY_LACK_AUTHORITY-}" ]; then health https "$1" || health http "$1"
  else cairn node probe --cluster "$1" --json; fi
}

[ "${first%%=*}" = "$CAIRN_NAME" ] || skip "only the first node restores"
[ ! -e "$CAIRN_DIR/config.toml" ] || skip "this node has data"

if [ ! -e "$restored/config.toml" ]; then
  [ ! -e "$CAIRN_DIR/store" ] || skip "this node has run before"
  # A node that does not answer may hold newer data than the backup.
  while :; do
    unknown=
    for address in $(IFS=,; set -- $ADDRESSES; shift; echo "$@"); do
      answer=$(probe "$address" 2>&1 || true)
      case $answer in
        *'"step":"join"'*) ;;
        *'"missing":'*) skip "$address is a member, so this node joins its cluster" ;;
        *) unknown="$unknown $address" && echo "$answer" >&2 ;;
      esac
    done
    [ -n "$unknown" ] || break
    echo "waiting until these nodes say that they are empty:$unknown"
    sleep 2
  done
  cairn backup restore --from "$TARGET" ${BACKUP:+--backup "$BACKUP"} ${IS_TRIAL:+--trial} --dir "$work" --peers "$first"
fi

# The config moves last, because it makes the directory a node's.
find "$restored" -mindepth 1 -maxdepth 1 ! -name config.toml -exec mv -t "$CAIRN_DIR" {} +
[ ! -e "$work/old-config.toml" ] || mv "$work/old-config.toml" "$CAIRN_DIR"
sync -f "$CAIRN_DIR"
mv "$restored/config.toml" "$CAIRN_DIR"
sync -f "$CAIRN_DIR"
rm -r "$work"
