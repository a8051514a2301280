#!/bin/sh
# Installs the cairn binary of a release: sh install.sh [URL]
# URL is where the release's files are. A release's own copy of this script knows it.
# The binary goes into CAIRN_INSTALL_DIR, or else /usr/local/bin.
set -eu
release_url=

fail() {
  echo "install.sh: $*" >&2
  exit 1
}

has() { command -v "$1" > /dev/null; }

download() {
  if has curl; then curl -fsSL -o "$work/$1" "$url/$1"; else wget -q -O "$work/$1" "$url/$1"; fi ||
    fail "cannot download $url/$1 with curl or wget"
}

main() {
  url=${1:-$release_url} dir=${CAIRN_INSTALL_DIR:-/usr/local/bin}
  [ -n "$url" ] || fail "give the URL of a release's files: sh install.sh URL"
  url=${url%/}

  case $(uname -sm) in
    "Linux x86_64") target=linux-x64 ;;
    "Linux aarch64" | "Linux arm64") target=linux-arm64 ;;
    "Darwin x86_64") target=darwin-x64 ;;
    "Darwin arm64") target=darwin-arm64 ;;
    *) fail "there is no build for $(uname -sm)" ;;
  esac
  if [ $target = linux-x64 ]; then
    for flag in cx16 lahf_lm pni popcnt sse4_1 sse4_2 ssse3; do
      grep -qw $flag /proc/cpuinfo ||
        fail "Cairn needs an x86-64-v2 processor, and this one lacks $flag. In a virtual machine, choose a newer CPU model, such as host"
    done
  fi
  case $(ldd --version 2>&1) in *musl*) target=$target-musl ;; esac

  # The rename within one directory never leaves half a binary, and does not disturb a running node.
  work=$(mkdir -p "$dir" && mktemp -d "$dir/.cairn.XXXXXX") ||
    fail "cannot write to $dir: run this as root, or set CAIRN_INSTALL_DIR"
  trap 'rm -rf "$work"' EXIT
  trap 'exit 130' HUP INT TERM
  file=cairn-$target
  download SHA256SUMS
  download "$file"
  wanted=$(sed -n "s/  $file\$//p" "$work/SHA256SUMS")
  found=$(if has sha256sum; then sha256sum; else shasum -a 256; fi < "$work/$file")
  [ "${found%% *}" = "$wanted" ] ||
    fail "$file has the checksum ${found%% *}, but SHA256SUMS has ${wanted:-none}"
  chmod 755 "$work/$file"
  version=$("$work/$file" --version) || fail "$file does not run on this machine"
  mv -f "$work/$file" "$dir/cairn"
  echo "$dir/cairn is now $version"
  echo "To make this machine a node, or to upgrade its node, see: cairn help node install"
}

# Nothing runs before this line, so a download that was cut short does nothing.
main "$@"
