#!/bin/bash
# Makes the lab's namespaces, prints the program that enters them, and keeps them until stdin ends.
# All of the lab's files are in its own /run, which is memory, so they end with its processes.
# Usage: hold.sh TOOLS CHECKOUT BUN
set -euo pipefail
SOURCE=$(dirname "$(realpath "$0")")
. "$SOURCE/processes.sh"
. "$SOURCE/cgroups.sh"
FOLDER=/run/cairn-containers
LAB_CGROUPS=$(list_cgroups)

mkdir -p $FOLDER
exec 9< $FOLDER
flock --nonblock 9 || { echo "another container lab is running: $FOLDER/enter leads into it" >&2 && exit 1; }
end() {
  trap '' INT TERM HUP
  if [ -n "${first:-}" ]; then kill -KILL "$first" && wait; fi
  wait_for remove_cgroups
  rm -r $FOLDER
}
trap end EXIT
# A lab that was killed has left its empty cgroups.
wait_for remove_cgroups
make_lab_cgroups

setpriv --pdeathsig KILL unshare --net --mount --pid --fork --kill-child --mount-proc \
  "$1/machine/usr/bin/catatonit" -P > /dev/null 2>&1 9<&- &
wait_for child_of $!
first=$(child_of $!)
wait_for grep -qx catatonit "/proc/$first/comm"
enter=(nsenter --target "$first" --net --mount --pid)
"${enter[@]}" sh -ec '
  mount -t tmpfs -o size=16g,mode=755 run /run
  mkdir /run/lab /run/machines && cd /run/lab && mkdir bin home log tools work
  mount --bind -o ro "$0" tools
  ln -s "$1/lab.sh" bin/lab && ln -s "$2" bin/bun
  printf "#!/bin/sh\nexec lab on docker docker \"\$@\"\n" > bin/docker && chmod +x bin/docker' "$1" "$SOURCE" "$3"

enter+=(env -i -C /run/lab/work "PATH=/run/lab/bin:/run/lab/tools/conda/bin:$PATH:/usr/sbin" "TERM=${TERM:-dumb}")
enter+=(HOME=/run/lab/home KUBECONFIG=/run/lab/kubeconfig AWS_EC2_METADATA_DISABLED=true MC_UPDATE=off)
enter+=("LAB_CHECKOUT=$2" "LAB_CGROUPS=$LAB_CGROUPS")
printf '#!/bin/bash\nexec %s "${@:-bash}"\n' "${enter[*]@Q}" > $FOLDER/enter
chmod +x $FOLDER/enter
echo $FOLDER/enter
while read -r _; do :; done
