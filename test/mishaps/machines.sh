# Three machines and a workstation, for mishaps.ci.test.ts. It runs as root in new network, mount and PID
# namespaces, so it reaches nothing else, and everything ends with it. Each machine has its own name,
# network, /etc and /var, and a `systemctl` that runs the installed unit as systemd would.
set -euo pipefail
mkdir bin home
export LAB=$PWD PATH=$PWD/bin:$PATH:/usr/sbin HOME=$PWD/home XDG_STATE_HOME=$PWD/home/state
unset NODE_EXTRA_CA_CERTS {HTTP,HTTPS,NO}_PROXY {http,https,no}_proxy
cp "$(command -v cairn)" cairn
ln cairn bin/cairn

cat > bin/on <<'SCRIPT'
#!/bin/bash
export MACHINE=$LAB/$1
exec env -u XDG_STATE_HOME HOME=/var/home nsenter --target "$(cat "$MACHINE/holder")" --net --mount --uts \
  --wd="$LAB" bash -c "${*:2}"
SCRIPT
printf '#!/bin/sh\nexec "$@"\n' > bin/sudo
printf '#!/bin/sh\ntail -n 12 "$MACHINE/log"\n' > bin/journalctl
# A machine's `variables` stand for a drop-in of its unit, and its `wrapper` for what its kernel forbids.
cat > bin/systemctl <<'SCRIPT'
#!/bin/bash
line() { sed -n "s/^$1=:\?//p" /etc/systemd/system/cairn.service 2> /dev/null; }
pid=$(cat "$MACHINE/pid" 2> /dev/null) && kill -0 "$pid" 2> /dev/null || pid=0
if [[ $1 =~ stop|restart && $pid != 0 ]]; then
  kill -TERM "$pid" && kill -CONT "$pid"
  while kill -0 "$pid" 2> /dev/null; do sleep 0.05; done
  pid=0
fi
if [[ $1 =~ start && $pid = 0 ]]; then
  : > "$MACHINE/log"
  set -a
  . "$(line EnvironmentFile)"
  wrapper=$(< "$MACHINE/wrapper") variables=$(< "$MACHINE/variables")
  INVOCATION_ID=1 BUN_TMPDIR=${BUN_TMPDIR:-/var/cache}
  [ -z "$(line AmbientCapabilities)" ] || rights='--inh-caps +net_bind_service --ambient-caps +net_bind_service'
  setsid $wrapper setpriv --reuid cairn --regid cairn --clear-groups $rights \
    env $variables $(line ExecStart | tr -d '"') < /dev/null > "$MACHINE/log" 2>&1 &
  echo $! > "$MACHINE/pid"
fi
[ "$1" != show ] || printf 'MainPID=%s\nActiveState=failed\nUnitFileState=enabled\nLoadState=loaded\nStatusText=%s\n' \
  "$pid" "$(cat /var/lib/cairn/first-wait 2> /dev/null)"
SCRIPT
chmod 755 . bin/*

# `MACHINES` names other machines than the usual three.
machines=${MACHINES:-alpha beta gamma}
{ echo 127.0.0.1 localhost; printf '%s\n' $machines | awk '{ print "10.9.0." NR, $0 }'; } > hosts
mount --bind hosts /etc/hosts
mount -t tmpfs none /dev/shm
ip link set lo up
ip link add switch type bridge
ip address add 10.9.0.100/24 dev switch
ip link set switch up
number=0
for host in $machines; do
  number=$((number + 1))
  mkdir -p "$host"/{etc/systemd/system,bin}
  cp -L /etc/{passwd,group,login.defs,nsswitch.conf,protocols} hosts "$host/etc"
  cp -r /etc/alternatives "$host/etc"
  ln cairn "$host/bin"
  touch "$host"/{variables,wrapper}
  unshare --net --mount --uts sh -ec "hostname $host; mount --bind $host/etc /etc; mount --bind $host/bin /usr/local/bin
    mount -t tmpfs none /run; mount -t tmpfs -o mode=755 none /var; mkdir -p /run/systemd/system /var/lib /var/home
    mkdir -m 777 /var/cache; mount -t tmpfs -o mode=755,size=8g none /var/lib
    echo \$\$ > $host/holder; exec sleep infinity" &
  until [ -s "$host/holder" ]; do kill -0 $!; sleep 0.02; done
  ip link add "$host" type veth peer name eth0 netns "$(cat "$host/holder")"
  ip link set "$host" master switch up
  on "$host" "ip link set lo up && ip address add 10.9.0.$number/24 dev eth0 && ip link set eth0 up"
done
set +euo pipefail

# Repeats the command until it succeeds, for at most a minute.
eventually() {
  local until=$((SECONDS + 60))
  while ((SECONDS < until)); do
    eval "$*" > /dev/null 2>&1 && return
    sleep 0.3
  done
  eval "$*"
}
export -f eventually
wall() { # HOST RULE
  on "$1" "nft 'add table inet wall; add chain inet wall in { type filter hook input priority 0; }; add rule inet wall in $2'"
}
no_wall() { for host in "$@"; do on "$host" nft flush ruleset; done; }
# Starts a node that is expected to fail, and prints its error.
failed_start() { # HOST
  on "$1" systemctl restart cairn
  eventually "! kill -0 $(cat "$1/pid")"
  sed -n '/^error\[/,$p' "$1/log"
}
# Prints the first command in the operator's message that matches.
advised() { grep -oP '`\K[^`]+(?=`)' said | grep -m 1 -E "$1"; }
shifted() { # OFFSET COMMAND…
  LD_PRELOAD=$FAKE_CLOCK FAKETIME=$1 FAKETIME_DONT_FAKE_MONOTONIC=1 "${@:2}"
}
FAKE_CLOCK=$(ls /usr/lib/*/faketime/libfaketimeMT.so.1)
"$CC" -std=gnu23 -o bin/no-ipv6 "$MISHAPS/no-ipv6.c"
# Puts nginx in front of alpha's S3 port, with these further settings.
front() {
  [ ! -s nginx.pid ] || { kill "$(< nginx.pid)" && eventually '[ ! -e nginx.pid ]'; }
  local paths=$(printf "%s_temp_path $PWD; " client_body proxy fastcgi uwsgi scgi)
  echo "user root; pid $PWD/nginx.pid; events {} http { access_log off; $paths
    server { listen 8080; location / { proxy_pass https://alpha:7105; $1 } } }" > nginx.conf
  nginx -e stderr -c "$PWD/nginx.conf"
}
