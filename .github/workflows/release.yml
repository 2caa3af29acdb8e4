# A tag vX.Y.Z publishes a release. The steps are in operator/image/release, which also runs locally.
name: release
on:
  push: {tags: ["v[0-9]+.*"]}
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: "1.100"
jobs:
  programs:
    strategy:
      matrix:
        include:
          - {runner: ubuntu-24.04, platform: amd64}
          - {runner: ubuntu-24.04-arm, platform: arm64}
          - {runner: macos-15, platform: macos}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - if: matrix.platform != 'macos'
        run: |
          operator/image/release programs ${{ matrix.platform }}
          operator/image/release smoke ${{ matrix.platform }}
      - if: matrix.platform == 'macos'
        run: operator/image/release macos
      - uses: actions/upload-artifact@v7
        with:
          name: programs-${{ matrix.platform }}
          path: target/dist/programs
          if-no-files-found: error
  publish:
    needs: programs
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write # the release
      packages: write # images and chart
      id-token: write # signatures without a key
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v8
        with: {path: target/dist/programs, merge-multiple: true}
      - uses: mamba-org/setup-micromamba@v3
      - run: |
          micromamba create -y -p "$RUNNER_TEMP/tools" -c conda-forge cosign=3.0.4 syft=1.44.0 kubernetes-helm=4.2.0
          echo "$RUNNER_TEMP/tools/bin" >>"$GITHUB_PATH"
          echo "REGISTRY=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" >>"$GITHUB_ENV"
      - run: operator/image/release package
      - run: operator/image/release sign
      # skopeo, cosign and Helm read Docker's credentials.
      - env:
          GH_TOKEN: ${{ github.token }}
        run: |
          echo "$GH_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          operator/image/release upload
  # A job of its own, so that it can be run again once the packages are public.
  pull:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - run: REGISTRY="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" operator/image/release pull
