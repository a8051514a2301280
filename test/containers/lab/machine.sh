#!/bin/bash
# The first process of the machine $1, in new namespaces. It gives the machine its own root and cgroups.
set -euo pipefail
. "$(dirname "$0")/cgroups.sh"
AT=/run/machines/$1

mkdir -p "$AT"/{upper,work,root} "$AT"/var/{etc,lib,log,tmp}
ln -sfn /run "$AT/var/run"
mount -t overlay overlay -o "lowerdir=/run/lab/tools/machine,upperdir=$AT/upper,workdir=$AT/work" "$AT/root"
cd "$AT/root"
mount --bind "$AT/var" var
mount -t tmpfs run run
mkdir -p run/lab old
mount --rbind /run/lab run/lab

mount -t tmpfs -o mode=755 dev dev
mkdir dev/pts dev/shm
for name in null zero full random urandom tty; do touch dev/$name && mount --bind /dev/$name dev/$name; done
# The CSI driver's stand-in needs these. Loop devices are the host's, so it takes only those that are free.
mknod dev/fuse c 10 229
mknod dev/loop-control c 10 237
for number in {0..63}; do mknod "dev/loop$number" b 7 "$number"; done
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s null dev/kmsg
ln -s /proc/self/fd dev/fd

# Of the kernel's settings, only those of the machine's own network can be written.
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,bind,ro proc/sys
mount -t sysfs sys sys
mount --bind sys/devices/virtual/net sys/devices/virtual/net
mount -o remount,bind,ro sys
# The kubelet insists on these values, which hold for the whole host. It reads them from plain files instead.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  echo "${setting#*=}" > "run/${setting//\//-}"
  [ ! -e "proc/sys/${setting%=*}" ] || mount --bind "run/${setting//\//-}" "proc/sys/${setting%=*}"
done
mount_cgroups sys/fs/cgroup

echo "$1" > /proc/sys/kernel/hostname
echo "127.0.0.1 localhost $1" > etc/hosts
echo "nameserver $2" > etc/resolv.conf
echo "$1" | md5sum | cut -c -32 > etc/machine-id
echo 1 > proc/sys/net/ipv4/ip_forward
pivot_root . old
cd /
hash -r
umount --lazy /old
mount --make-rshared /
if is_unified; then
  mkdir /sys/fs/cgroup/init
  echo $$ > /sys/fs/cgroup/init/cgroup.procs
  hand_down_controllers /sys/fs/cgroup
fi
touch /var/up
exec /usr/bin/catatonit -P
