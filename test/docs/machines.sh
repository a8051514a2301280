# Three machines and a workstation, for secure-cluster.ci.test.ts and test/lab. It runs as root in new network,
# mount and PID namespaces, so everything ends with it. Each machine has its own name, network, /var/lib and users.
# `ssh` enters a machine, `useradd` adds to its users, and `systemctl` runs the commands of the unit file.
set -euo pipefail
mkdir bin machines
export MACHINES=$PWD/machines PATH=$PWD/bin:$PATH

cat > bin/ssh <<'SCRIPT'
#!/bin/bash
export MACHINE=$MACHINES/${1#root@}
shift
exec env -u CAIRN_CLUSTER -u CAIRN_TOKEN -u CAIRN_CA \
  nsenter --target "$(cat "$MACHINE.holder")" --net --mount --uts bash -c "$*"
SCRIPT
cat > bin/systemctl <<'SCRIPT'
#!/bin/bash
line() { sed -n "s/^$1=:\?//p" /etc/systemd/system/cairn.service; }
if [ "$1" = reload ]; then
  MAINPID=$(cat "$MACHINE.pid") bash -c "$(line ExecReload)"
else
  setpriv --reuid "$(line User)" --regid "$(line User)" --init-groups \
    bash -c "cd / && exec $(line ExecStart)" < /dev/null > "$MACHINE.log" 2>&1 &
  echo $! > "$MACHINE.pid"
fi
SCRIPT
cat > bin/useradd <<'SCRIPT'
#!/bin/bash
echo "${!#}:x:54321:54321::/var/lib/cairn:/usr/sbin/nologin" >> /etc/passwd
echo "${!#}:x:54321:" >> /etc/group
SCRIPT
# The service's user may have no access to the checkout.
cp "$(command -v cairn)" bin/
chmod +x . bin/*

printf '127.0.0.1 localhost\n10.9.0.1 alpha\n10.9.0.2 beta\n10.9.0.3 gamma\n' > hosts
mount --bind hosts /etc/hosts
ip link set lo up
ip link add switch type bridge
ip address add 10.9.0.100/24 dev switch
ip link set switch up
number=0
for host in alpha beta gamma; do
  number=$((number + 1))
  mkdir "machines/$host"
  cp /etc/passwd /etc/group "machines/$host"
  # Debian's installer gives a machine's own name a loopback address.
  sed "s/.* $host$/127.0.1.1 $host/" hosts > "machines/$host/hosts"
  unshare --net --mount --uts sh -c "mount --bind machines/$host /var/lib &&
    hostname $host && mount --bind /var/lib/hosts /etc/hosts &&
    mount --bind /var/lib/passwd /etc/passwd && mount --bind /var/lib/group /etc/group &&
    mount -t tmpfs none /etc/systemd/system && echo \$\$ > machines/$host.holder && exec sleep infinity" &
  until [ -s "machines/$host.holder" ]; do kill -0 $!; sleep 0.02; done
  ip link add "$host" type veth peer name eth0 netns "$(cat "machines/$host.holder")"
  ip link set "$host" master switch up
  ssh "$host" "ip link set lo up && ip address add 10.9.0.$number/24 dev eth0 && ip link set eth0 up"
done

# Prints NAME, the exit status and the output of the command, as one record.
check() {
  local name=$1 status=0 output
  shift
  output=$(eval "$*" 2>&1) || status=$?
  printf '\036%s\037%s\037%s' "$name" "$status" "$output" >> checks
}

# Repeats the command until it succeeds, for at most a minute.
eventually() {
  for _ in $(seq 600); do
    eval "$*" > /dev/null 2>&1 && return
    sleep 0.1
  done
  eval "$*"
}
