# The lab's cgroups, with one for each machine. $LAB_CGROUPS has a line `HIERARCHY DIRECTORY` for each hierarchy.

is_unified() { [ -e /sys/fs/cgroup/cgroup.controllers ]; }

# With cgroup v1 they lie below the caller's. With v2, a cgroup that has processes hands down no controllers.
list_cgroups() {
  local name path
  if is_unified; then echo "unified /sys/fs/cgroup/cairn-containers" && return; fi
  while IFS=: read -r _ name path; do
    name=${name#name=}
    [ -z "$name" ] || [ ! -d "/sys/fs/cgroup/$name" ] || echo "$name /sys/fs/cgroup/$name${path%/}/cairn-containers"
  done < /proc/self/cgroup
}

hand_down_controllers() { sed 's/[^ ]\+/+&/g' "$1/cgroup.controllers" > "$1/cgroup.subtree_control"; }

make_cgroup() { # HIERARCHY DIRECTORY
  mkdir -p "$2"
  if [ "$1" = cpuset ]; then for file in cpuset.cpus cpuset.mems; do cat "$2/../$file" > "$2/$file"; done; fi
}

make_lab_cgroups() {
  local name dir controller
  while read -r name dir; do make_cgroup "$name" "$dir"; done <<< "$LAB_CGROUPS"
  is_unified || return 0
  for controller in cpu cpuset memory pids; do
    grep -qw $controller "${LAB_CGROUPS#* }/cgroup.controllers" ||
      { echo "the lab needs $controller in /sys/fs/cgroup/cgroup.subtree_control" >&2 && return 1; }
  done
  hand_down_controllers "${LAB_CGROUPS#* }"
}

# Moves this shell to the machine $1. With v2, a running machine keeps its own processes in `init`.
join_cgroups() {
  local self=$BASHPID name dir
  while read -r name dir; do
    dir=$dir/$1
    [ -d "$dir" ] || make_cgroup "$name" "$dir"
    [ ! -d "$dir/init" ] || dir=$dir/init
    echo "$self" > "$dir/cgroup.procs"
  done <<< "$LAB_CGROUPS"
}

# Removes the cgroups of the machine $1, or all. That fails while they have processes.
remove_cgroups() {
  local dir
  while read -r _ dir; do
    [ ! -d "$dir/${1:-}" ] || find "$dir/${1:-}" -depth -type d -delete || return
  done <<< "$LAB_CGROUPS"
}

# Mounts the current cgroups at $1.
mount_cgroups() {
  local name
  if is_unified; then mount -t cgroup2 cgroup "$1" && return; fi
  mount -t tmpfs cgroup "$1"
  while read -r name _; do
    mkdir "$1/$name"
    mount -t cgroup -o "${name/#systemd/none,name=systemd}" cgroup "$1/$name"
  done <<< "$LAB_CGROUPS"
}
