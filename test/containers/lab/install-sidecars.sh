#!/bin/bash
# Builds the CSI sidecars and the snapshot controller into the folder $1, with the snapshots' CRDs, unless that has them.
set -euo pipefail

HOME_OF=github.com/kubernetes-csi
PROVISIONER=$HOME_OF/external-provisioner/v6@v6.4.1
RESIZER=$HOME_OF/external-resizer/v2@v2.3.1
SNAPSHOTTER=$HOME_OF/external-snapshotter/v8@v8.7.1
MODULES="$PROVISIONER $RESIZER $SNAPSHOTTER"

mkdir -p "$1" && cd "$1"
exec 9< . && flock 9
[ "$(cat sidecars 2> /dev/null)" != "$MODULES" ] || exit 0
echo "building the CSI sidecars in $1, which takes a few minutes" >&2
rm -rf sidecars module crds
mkdir -p bin crds module && cd module

# As parts of one module, they compile the libraries of Kubernetes once. The provisioner says where some of those are.
export CGO_ENABLED=0 GOGC=400 GOFLAGS="-mod=mod -buildvcs=false '-gcflags=all=-N -l -dwarf=false' -ldflags=-w"
go mod init sidecars 2> /dev/null
grep ^replace "$(go list -m -f '{{.GoMod}}' $PROVISIONER)" >> go.mod
for module in $MODULES; do go mod edit -require "$module"; done
go build -o ../bin "${PROVISIONER%@*}/cmd/csi-provisioner" "${RESIZER%@*}/cmd/csi-resizer" \
  "${SNAPSHOTTER%@*}"/cmd/{csi-snapshotter,snapshot-controller}
cp "$(go list -m -f '{{.Dir}}' $HOME_OF/external-snapshotter/client/v8)"/config/crd/*_*.yaml ../crds
echo "$MODULES" > ../sidecars
