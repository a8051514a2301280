#!/bin/bash
# The command `lab`, which controls the machines from inside a container lab.
set -euo pipefail

USAGE='usage: lab VERB ...     The machines of Kubernetes are m1, m2 and m3. Docker runs on the machine docker
  checkout                copy the chart, the container files and the binary from the checkout again
  image NAME [TREE]       build the image of that copy, or of another built tree, and push it
  push NAME [MACHINE]     give an image from Docker to one or every running machine, as a registry would
  on MACHINE PROGRAM...   run a program there, where the Services and their names work
  halt MACHINE            cut its power
  boot MACHINE            start it again with its disk
  second KUBECONFIG       start a second Kubernetes with the machine m4, and write its kubeconfig there
The logs of Docker and Kubernetes are in /run/lab/log.'
SOURCE=$(dirname "$(realpath "$0")")
WORKSTATION=10.77.0.1
MACHINES=(m1 m2 m3)
PAUSE=localhost/pause:1
. "$SOURCE/processes.sh"
. "$SOURCE/cgroups.sh"
. "$SOURCE/kubernetes.sh"

address_of() { echo "10.77.0.1${1#m}"; }
first_process() { child_of "$(< "/run/machines/$1/pid")"; }

do_on() {
  local pid && pid=$(first_process "$1")
  (join_cgroups "$1" && exec nsenter --target "$pid" --all env -C "$PWD" PATH=/usr/bin:/usr/sbin:/run/lab/tools/conda/bin "${@:2}")
}

# Starts the machine $1. The other words are a program that chooses its network.
power_on() {
  mkdir -p "/run/machines/$1"
  rm -f "/run/machines/$1/var/up"
  # Only the first process joins the cgroups, and then takes them for the root.
  daemon "$1" "${@:2}" unshare --mount --uts --ipc --pid --fork --kill-child lab first-process "$1"
  echo $! > "/run/machines/$1/pid"
  wait_for test -e "/run/machines/$1/var/up"
}

do_boot() {
  [ ! -e "/run/machines/$1/pid" ] || { echo "$1 is running already" >&2 && exit 1; }
  ip netns add "$1"
  ip link add "$1" type veth peer name eth0 address "02:77:00:00:00:1${1#m}" netns "$1"
  ip link set "$1" master switch up
  ip -n "$1" link set lo up
  ip -n "$1" link set eth0 up
  ip -n "$1" address add "$(address_of "$1")/24" dev eth0
  ip -n "$1" route add default via $WORKSTATION
  power_on "$1" nsenter "--net=/run/netns/$1"
  start_kubelet "$1"
}

do_halt() {
  ip link delete "$1"
  kill -KILL "$(first_process "$1")"
  wait_for remove_cgroups "$1"
  ip netns delete "$1"
  rm "/run/machines/$1/pid"
}

do_checkout() {
  (cd "$LAB_CHECKOUT" && tar -c --exclude=.env scripts/chart scripts/containers dist/cairn) | tar -x --recursive-unlink -C /run/lab/work
}

do_push() {
  local archive machine
  archive=$(mktemp -p /run/lab)
  docker save "$1" > "$archive"
  for machine in ${2:-${MACHINES[*]}}; do
    [ ! -e "/run/machines/$machine/pid" ] || do_on "$machine" ctr -n k8s.io images import "$archive" > /dev/null
  done
  rm "$archive"
}

do_image() {
  local tree=${2:-/run/lab/work}
  tar -c -C "$tree/scripts/containers" Containerfile -C "$(realpath "$tree/dist")" cairn |
    docker build --quiet --tag "$1" --file Containerfile - > /dev/null
  do_push "$1"
}

# Docker shares the workstation's network, so its published ports are on that loopback.
start_docker() {
  power_on docker
  daemon dockerd lab on docker dockerd --exec-opt native.cgroupdriver=cgroupfs
  wait_for docker info
  docker import --change 'ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin' \
    /run/lab/tools/base.tar debian:12-slim > /dev/null
  tar -c -C /run/lab/tools/machine/usr/bin catatonit |
    docker import --change 'ENTRYPOINT ["/catatonit", "-P"]' --change 'USER 65535' - $PAUSE > /dev/null
}

do_start() {
  local machine
  ip link set lo up
  ip link add switch type bridge
  ip address add $WORKSTATION/24 dev switch
  ip link set switch up
  ip route add unreachable default
  echo 1 > /proc/sys/net/ipv4/ip_forward
  do_checkout
  make_certificate
  write_kubeconfig
  start_docker &
  local docker=$!
  start_control_plane "$1"
  for machine in "${MACHINES[@]}"; do
    ip route add "10.244.${machine#m}.0/24" via "$(address_of "$machine")"
    do_boot "$machine"
  done
  wait $docker
  do_push $PAUSE
  wait_for kubectl wait --for condition=Ready --timeout 5s "${MACHINES[@]/#/node/}"
}

# It shares the first one's authority and etcd, and has no DNS.
do_second() {
  export KUBECONFIG=$1
  API_PORT=6444
  write_kubeconfig
  start_api_server
  ip route add 10.244.4.0/24 via "$(address_of m4)"
  do_boot m4
  do_push $PAUSE m4
  wait_for kubectl wait --for condition=Ready --timeout 5s node/m4
}

case ${1:-}/$# in
  start/2 | second/2 | checkout/1 | image/[23] | push/[23] | halt/2 | boot/2 | on/*) "do_$1" "${@:2}" ;;
  first-process/2) join_cgroups "$2" && exec unshare --cgroup "$SOURCE/machine.sh" "$2" $WORKSTATION ;;
  *) echo "$USAGE" >&2 && exit 2 ;;
esac
