#!/bin/bash
# Installs what the container lab runs into the folder $1, unless that has it. Only this step uses the network.
set -euo pipefail

KUBERNETES=1.34.3
PROGRAMS="kubernetes-server=$KUBERNETES kubernetes-node=$KUBERNETES kubernetes-client=$KUBERNETES kubernetes-helm=4.2.0 etcd=3.4.16 coredns=1.8.4"
# A machine is Debian 13 with these packages. The image's base is Debian 12.
PACKAGES=containerd,runc,catatonit,containernetworking-plugins,iptables,nftables,conntrack,iproute2,mount,procps,curl,docker.io,docker-cli,docker-buildx,docker-compose
# The base has what the Containerfile would download, and nbdfuse for the CSI driver's `--stand-in`.
BASE_PACKAGES=curl,ca-certificates,e2fsprogs,kmod,libnbd-bin

mkdir -p "$1" && cd "$1"
exec 9< . && flock 9
[ "$(cat installed 2> /dev/null)" != "$PROGRAMS $PACKAGES $BASE_PACKAGES" ] || exit 0
echo "installing Docker and Kubernetes in $1, which takes a few minutes" >&2
rm -rf --one-file-system installed conda bootstrap base.tar machine

# Its mounts end with its namespace.
bootstrap() { PATH=$PWD/bootstrap/usr/bin:$PATH unshare --mount mmdebstrap --mode=root --quiet --dpkgopt=force-unsafe-io "$@"; }

mkdir bootstrap
(cd bootstrap && apt-get download -qq mmdebstrap && dpkg -x mmdebstrap_*.deb .)
installs=()
micromamba create -q -y -p "$PWD/conda" -c conda-forge $PROGRAMS & installs+=($!)
bootstrap --variant=minbase --include="$BASE_PACKAGES" bookworm base.tar & installs+=($!)
bootstrap --variant=essential --keyring=/usr/share/keyrings --include="$PACKAGES" trixie machine & installs+=($!)
failed=0
for pid in "${installs[@]}"; do wait "$pid" || failed=1; done
[ "$failed" -eq 0 ]
echo "$PROGRAMS $PACKAGES $BASE_PACKAGES" > installed
