# Turns the machines of test/docs/machines.sh into a lab. Each pair gets a link of its own, which
# `lab link` can shape. Clients stay on the switch, which is never slowed.
install "$LAB_SOURCE/lab.sh" bin/lab
cc -std=gnu23 -O2 -o bin/slow-flush "$LAB_SOURCE/slow-flush.c"
# The recipe's `systemctl enable --now cairn` starts the only node of its machine.
printf '#!/bin/sh\nexec lab start "$(ls /var/lib/cairn)"\n' > bin/systemctl
for host in alpha beta gamma; do ln bin/cairn "machines/$host.cairn"; done
lab flush all 0

if tc qdisc add dev lo root netem 2> /dev/null; then
  tc qdisc delete dev lo root
  touch machines/netem
else
  cc -std=gnu23 -O2 -o bin/cable "$LAB_SOURCE/cable.c"
fi

declare -A host_of=([a]=alpha [b]=beta [c]=gamma) address_of=([a]=10.9.0.1 [b]=10.9.0.2 [c]=10.9.0.3)
# CUBIC is the default of Debian. The machine that runs the lab may have another.
plug() { # NODE PEER
  ip link set "$1-$2" netns "$(cat "machines/${host_of[$1]}.holder")"
  ssh "${host_of[$1]}" "ip address add ${address_of[$1]} peer ${address_of[$2]} dev $1-$2 &&
    ip link set $1-$2 txqueuelen 10000 up && ip route replace ${address_of[$2]} dev $1-$2 congctl cubic"
}
for pair in a-b a-c b-c; do
  one=${pair%-*} other=${pair#*-}
  if [ -e machines/netem ]; then
    ip link add "$pair" type veth peer name "$other-$one"
  else
    echo 0 0 0 0 > "machines/$pair.shape"
    nice -n -10 cable "$MACHINES/$pair.shape" "$pair" "$other-$one"
  fi
  plug "$one" "$other"
  plug "$other" "$one"
done
