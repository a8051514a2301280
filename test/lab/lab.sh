#!/bin/bash
# The command `lab`, which controls the machines from inside a lab. Its state is in $MACHINES.
set -euo pipefail

USAGE='usage: lab VERB ...     NODE is a, b or c, and NODES is a list such as a,b or all
  start NODES [BINARY]    start the service, from now on with this binary
  stop NODES              send SIGTERM, and wait for the end
  kill NODES              send SIGKILL to all its processes, and wait for the end
  pid NODE                print the ID of its main process, or fail if that has ended
  on NODE PROGRAM...      become a program on that machine, with its flush time and CPU share
  flush NODES MS|stuck    make every flush wait
  cpu NODES PERCENT|max   give each machine that share of one core
  link NODES NODES [rtt=MS] [mbit=N] [loss=PERCENT] [queue=MS] [cut]
                          shape both directions of the links between them; no option restores them
  forget NODES [PID...]   drop every packet of their open links to other nodes, as a router that has
                          restarted, and of all connections of these processes of the workstation
  sent NODES NODES        print the bytes that have arrived from the first at the second'
CPU_PERIOD_US=100000
STUCK_MS=1000000000
declare -A HOST=([a]=alpha [b]=beta [c]=gamma)

usage() { echo "$USAGE" >&2 && exit 2; }
list() { if [ "$1" = all ]; then echo a b c; else echo "${1//,/ }"; fi; }
holder() { cat "$MACHINES/${HOST[$1]}.holder"; }
in_network() { nsenter --target "$(holder "$1")" --net "${@:2}"; }
# A program that reads the file never finds it empty.
replace() { echo "$2" > "$1.new" && mv "$1.new" "$1"; }

# The functions from here to `do_cpu` work on $node, whose files begin with $machine.
do_on() {
  local join=()
  [ ! -d "$LAB_CGROUP-$node" ] || join=(sh -c 'echo $$ > "$0/cgroup.procs" && exec "$@"' "$LAB_CGROUP-$node")
  exec env -u CAIRN_CLUSTER -u CAIRN_TOKEN -u CAIRN_CA slow-flush "$machine.flush" \
    nsenter --target "$(holder "$node")" --net --mount --uts "${join[@]}" "$@"
}

do_pid() { [ -e "$machine.pid" ] && kill -0 "$(< "$machine.pid")" 2> /dev/null && cat "$machine.pid"; }

do_start() {
  if do_pid > /dev/null; then echo "$node is running already" >&2 && exit 1; fi
  [ $# = 0 ] || install "$1" "$machine.cairn"
  local unit=/proc/$(holder "$node")/root/etc/systemd/system/cairn.service
  local words=$(sed -n 's/^ExecStart=[^ ]* //p' "$unit")
  setsid lab on "$node" setpriv --reuid cairn --regid cairn --init-groups \
    bash -c "exec $machine.cairn $words" < /dev/null >> "$machine.log" 2>&1 &
  echo $! > "$machine.pid"
}

await_end() { while kill -0 -- "-$1" 2> /dev/null; do sleep 0.02; done; }
do_stop() { local pid && pid=$(do_pid) && kill -TERM "$pid" && await_end "$pid"; }
do_kill() { local pid && pid=$(do_pid) && kill -KILL -- "-$pid" && await_end "$pid"; }

do_flush() {
  [[ $1 =~ ^([0-9]+|stuck)$ ]] || usage
  replace "$machine.flush" "${1/stuck/$STUCK_MS}"
}

do_cpu() {
  local group=$LAB_CGROUP-$node quota=max network=/proc/$(holder "$node")/ns/net process
  [ "$1" != max ] || [ -d "$group" ] || return 0
  [ "$1" = max ] || quota=$((CPU_PERIOD_US * $1 / 100))
  mkdir -p "$group"
  if [ -e "$group/cpu.max" ]; then
    echo "$quota $CPU_PERIOD_US" > "$group/cpu.max"
  else
    echo "${quota/max/-1}" > "$group/cpu.cfs_quota_us"
  fi
  for process in /proc/[0-9]*; do
    [ "$process/ns/net" -ef "$network" ] || continue
    echo "${process#/proc/}" > "$group/cgroup.procs" || [ ! -e "$process" ]
  done
}

# The rule names each connection by its ports, so new ones pass. It needs nftables.
# Packets are dropped where they arrive, since TCP would notice a drop on its own machine.
do_forget() {
  local pid each ends=$({
    in_network "$node" ss -Htn state established '( sport = :7101 or dport = :7101 )'
    for pid in "$@"; do ss -Htnp state established | grep "pid=$pid," || true; done
  } | awk '$3 !~ /^127\./ { sub(/.*:/, "", $3); sub(/.*:/, "", $4); print $3 " . " $4 "\n" $4 " . " $3 }')
  [ -n "$ends" ] || return 0
  local rule="iif != lo tcp sport . tcp dport { $(sort -u <<< "$ends" | paste -sd,) } drop"
  local table="table inet router { chain in { type filter hook input priority 0; $rule; }; }"
  nft "$table"
  for each in a b c; do in_network $each nft "$table"; done
}

# Shapes the direction from $1 to $2.
shape() {
  local from=$1 to=$2 rtt=0 mbit=0 loss=0 queue=100 option
  for option in "${@:3}"; do
    [[ $option =~ ^((rtt|mbit|queue)=[0-9]+|loss=[0-9.]+|cut)$ ]] || usage
    local "${option/cut/loss=100}"
  done
  # Segments are lost one by one, and a batch of them takes about a millisecond of the link.
  local batch=$((mbit == 0 || mbit > 400 ? 44 : mbit / 10 + 1))
  [ "$loss" = 0 ] || batch=1
  in_network "$from" ip link set "$from-$to" gso_max_segs $batch
  if [ -e "$MACHINES/netem" ]; then
    local packets=$((mbit == 0 ? 100000 : mbit * (rtt / 2 + queue) / 12 / batch + 10))
    in_network "$from" tc qdisc replace dev "$from-$to" root netem \
      limit $packets delay $((rtt * 500))us loss "$loss%" rate "${mbit}mbit"
  else
    replace "$MACHINES/$from-$to.shape" "$((rtt * 5))e-1 $mbit $loss $queue"
  fi
}

do_link() { shape "$1" "$2" "${@:3}" && shape "$2" "$1" "${@:3}"; }
do_sent() { total=$((total + $(awk "/$2-$1:/ { print \$2 }" "/proc/$(holder "$2")/net/dev"))); }

[ $# -ge 2 ] || usage
case $1 in
  start | stop | kill | pid | on | flush | cpu | forget)
    for node in $(list "$2"); do
      machine=$MACHINES/${HOST[$node]}
      "do_$1" "${@:3}"
    done
    ;;
  link | sent)
    [ $# -ge 3 ] || usage
    total=0
    for one in $(list "$2"); do
      for other in $(list "$3"); do [ "$one" = "$other" ] || "do_$1" "$one" "$other" "${@:4}"; done
    done
    [ "$1" = link ] || echo $total
    ;;
  *) usage ;;
esac
