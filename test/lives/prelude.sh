# The words of a life's script. It runs in namespaces of its own, in an empty folder, with the binary
# in $CAIRN. Each machine is an address on loopback, and each disk a file system in memory.
ip link set lo up
mount -t tmpfs none "$PWD" && cd "$PWD" || exit
mkdir bin logs pids files
ln -s "$CAIRN" bin/cairn
export PATH=$PWD/bin:$PATH HOME=$PWD XDG_STATE_HOME=$PWD/state XDG_CONFIG_HOME=$PWD/config
export MC_UPDATE=off MINIO_UPDATE=off
export CAIRN_TOKEN=the-secret-of-this-life-0123456789 CAIRN_BACKUP_PASSPHRASE=a-passphrase
(umask 077 && echo "$CAIRN_TOKEN" > secret)
# By default a dead node is waited for, and garbage is kept, for longer than a life lasts.
printf '[s3]\ngoneAfterMs = 10000\n[volumes]\nreplaceMs = 10000\n' > short.toml

# Mounts an empty disk, in the place of any that was there.
disk() { # DIR
  ! mountpoint -q "$1" || umount --lazy "$1"
  mkdir -p "$1" && mount -t tmpfs -o size=4g,mode=700 none "$1"
}
fill() { mount -o "remount,size=$(($(df -k --output=used "$1" | tail -n 1) + 40000))k" "$1"; }
unfill() { mount -o remount,size=4g "$1"; }
start() { # NAME COMMAND…
  "${@:2}" >> "logs/$1" 2>&1 &
  echo $! > "pids/$1"
}
signal() { # SIGNAL NAME…
  for name in "${@:2}"; do kill "-$1" "$(< "pids/$name")"; done
}
ended() { for name in "$@"; do wait "$(< "pids/$name")" && :; done; return 0; }
stop() { signal TERM "$@"; ended "$@"; }
crash() { signal KILL "$@"; ended "$@"; }
# Each line of a content has its name and its number, so any part of it says where it belongs.
content() { seq -f "$1 %012.0f" $(($2 / 16)) | head -c "$2" > "files/$1"; } # NAME BYTES
eventually() {
  local until=$((SECONDS + 90))
  until "$@" > /dev/null 2>&1; do ((SECONDS < until)) && sleep 0.5 || return; done
}
# Prints the status and the start of the answer to an S3 request.
request() { # KEY:SECRET|'' URL OPTION…
  curl -ksS -i ${1:+--aws-sigv4 aws:amz:us-east-1:s3 -u "$1" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'} "${@:2}" | head -c 900
}
root_key() { curl -ksS -H "Authorization: Bearer $CAIRN_TOKEN" "${CAIRN_CLUSTER%%,*}/s3/access" | jq -r '.accessKey + ":" + .secretKey'; }
