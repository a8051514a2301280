# Machines without systemd, for install.ci.test.ts. It runs as root in new network, mount and PID
# namespaces, so everything ends with it. Each machine has its own name, /etc, /var and /usr/local/bin.
set -euo pipefail
ip link set lo up
cp "$(command -v cairn)" cairn
chmod 755 .
HOSTS="alpha beta gamma delta eta zeta"
number=1
for host in $HOSTS; do
  number=$((number + 1))
  mkdir -p "$host"/{etc/systemd/system,var/lib,bin}
  cp /etc/{passwd,group,login.defs,nsswitch.conf} "$host/etc"
  echo "127.0.0.$number $host" >> hosts
done
for host in $HOSTS; do cp hosts "$host/etc"; done

on() { # HOST COMMAND
  HOME=$PWD/$1 unshare --mount --uts sh -ec "mount --bind $1/etc /etc; mount --bind $1/var /var
    mount --bind $1/bin /usr/local/bin; mount -t tmpfs none /run; hostname $1; exec bash -c \"\$0\"" "${*:2}"
}
install_on() { # HOST OPTION…
  on "$1" "./cairn node install ${*:2}"
}
# Runs the line that the install prints.
start() { # HOST
  on "$1" "exec $(install_on "$1" --json 2> /dev/null | jq -r .run)" > "$1.log" 2>&1 &
  eventually "[ -s $1/var/lib/cairn/lock.node ] && (: < /dev/tcp/$(grep -w "$1" hosts | cut -d ' ' -f 1)/7102)"
}
# Describes what an install may change.
state() { # HOST
  find "$1"/{etc,bin} -type f -printf '%p %i %T@ %U %m\n' | sort
  ls "$1/var/lib"
}
refused() { # HOST OPTION…
  local before status=0
  before=$(state "$1")
  install_on "$@" || status=$?
  [ "$before" = "$(state "$1")" ] || echo the machine has changed
  return $status
}

# Prints the exit status and the output of the command, as one record.
check() {
  local status=0 output
  output=$(eval "$*" 2>&1) || status=$?
  printf '\036%s\037%s' "$status" "$output"
}

# Repeats the command until it succeeds, for at most a minute.
eventually() {
  local until=$((SECONDS + 60))
  while ((SECONDS < until)); do
    eval "$*" > /dev/null 2>&1 && return
    sleep 0.2
  done
  eval "$*"
}
