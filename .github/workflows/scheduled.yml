# Every night, runs what is too slow for a landing: the campaign tier, and seeds that no run has tried.
name: Scheduled
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  # Each night has its own seed for the property tests. A failure prints it.
  PROPERTY_SEED: ${{ github.run_number }}
concurrency:
  group: scheduled
jobs:
  campaign:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: node:26-bookworm
      # As in ci.yml. Podman keeps its images in a volume, since one overlay cannot lie on another.
      # The container lab needs the host's cgroups, since the job's own hand down no controllers.
      options: --privileged --init --cgroupns=host
      volumes:
        - /var/lib/containers
    steps:
      - uses: actions/checkout@v4.2.2
        with:
          persist-credentials: false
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
      - run: .ci/run campaign
  new-seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4.4.0
        with:
          node-version: 26
      # A failure prints the command that repeats its seed.
      - run: npm run experiment -- new-seeds
      - if: ${{ !cancelled() }}
        run: grep -rl --include='*.test.ts' fast-check test | xargs npm test -- --tier ci
