# On a tag, builds the binaries, the install script, the chart and the image, and drafts a release.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  # The host of a registry that takes this workflow's token, from the repository's variables.
  REGISTRY: ${{ vars.REGISTRY }}
  # The folder sig-storage of the Kubernetes project's registry, which has the CSI sidecars.
  SIDECAR_REGISTRY: ${{ vars.SIDECAR_REGISTRY }}
defaults:
  run:
    shell: bash
jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4.4.0
        with:
          node-version: 26
      - name: Check that the tag names the package's version
        run: test "$GITHUB_REF_NAME" = "v$(jq -r .version package.json)"
      - run: npm ci
      - run: npm run build -- --target all
      - name: Add the install script and the chart, which know this release's addresses
        run: |
          npx bun scripts/build-binary/release-files.ts dist \
            "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME" \
            "${REGISTRY:?set this variable in the repository}/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}" \
            "${SIDECAR_REGISTRY:?set this variable in the repository}"
      - uses: actions/upload-artifact@v4.6.2
        with:
          name: dist
          path: |
            dist/cairn-*
            dist/install.sh
            dist/SHA256SUMS
          if-no-files-found: error
  image:
    needs: build
    strategy:
      matrix:
        include:
          - { arch: x64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    permissions:
      contents: read
      packages: write
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v4.2.2
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4.3.0
        with:
          name: dist
          path: dist
      - name: Build the image, and write a key in it
        run: |
          install -D -m 755 "dist/cairn-linux-$ARCH" context/cairn
          docker build -t cairn -f scripts/containers/Containerfile context
          docker run --rm --init cairn up --nodes 1 --data /data/trial --run 'cairn kv put key value'
      - name: Push it
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          image="$REGISTRY/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}-$ARCH"
          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          docker tag cairn "$image"
          docker push "$image"
  release:
    needs: image
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v4.3.0
        with:
          name: dist
      - run: sha256sum --check SHA256SUMS
      - name: Give both images one name, and draft the release
        run: |
          image="$REGISTRY/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          docker buildx imagetools create --tag "$image" "$image-x64" "$image-arm64"
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag \
            --notes "CHANGELOG.md lists the changes. The image is $image." cairn-* install.sh SHA256SUMS
