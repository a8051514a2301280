# Runs `.ci/run` on Debian, whose packages it installs.
name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: node:26-bookworm
      # The tests make mounts and network namespaces, trace system calls, and need their orphans reaped.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4.2.2
        with:
          persist-credentials: false
          # Without the last release's commit, every deliberate bug would run.
          fetch-depth: 0
      - uses: actions/setup-go@v5.5.0
        with:
          go-version: "1.27"
          cache-dependency-path: test/interop/**/go.sum
      - uses: actions/setup-python@v5.6.0
        with:
          python-version: "3.15"
      - uses: mamba-org/setup-micromamba@v2.0.5
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # The tests' small C programs are C23, which the image's compiler predates.
      - run: micromamba create -q -y -p /opt/gcc -c conda-forge gcc=16 && echo /opt/gcc/bin >> "$GITHUB_PATH"
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
