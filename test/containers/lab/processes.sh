# Waiting for the lab's processes, and starting them in the background.

WAIT_S=240

wait_for() {
  local until=$((SECONDS + WAIT_S))
  until "$@" > /dev/null 2>&1; do
    [ $SECONDS -lt $until ] || { "$@" || true; echo "gave up waiting for: $*" >&2 && return 1; }
    sleep 0.3
  done
}

child_of() { local child && read -r child _ < "/proc/$1/task/$1/children"; [ -n "$child" ] && echo "$child"; }

# Sets $! to the process, whose output goes to the log $1.
daemon() { setsid "${@:2}" < /dev/null >> "/run/lab/log/$1.log" 2>&1 & }
