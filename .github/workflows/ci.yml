# The one gate is .ci/run, which also runs locally; this file only calls it. The full tier runs every night.
name: ci
on:
  push: {branches: [main]}
  pull_request:
  schedule: [{cron: "17 2 * * *"}]
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    env:
      TIER: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 'full' || '' }}
    steps:
      # The full tier builds the last release from the history.
      - uses: actions/checkout@v5
        with: {fetch-depth: 0}
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-go@v6
        if: env.TIER == 'full'
        with: {go-version: "1.26", cache: false}
      - uses: actions/setup-node@v5
        with: {node-version: "22"}
      - uses: actions/setup-python@v6
        with: {python-version: "3.11"}
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/vivace
          key: ${{ runner.os }}-${{ env.TIER }}-${{ hashFiles('Cargo.lock', 'e2e/src/tools.rs') }}
      # Root, for network namespaces, cgroups and the Kubernetes node.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" bash .ci/run ${TIER:+"$TIER"}
      - if: always()
        run: sudo chown -R "$USER" ~/.cargo ~/.cache
  advisories:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - uses: EmbarkStudios/cargo-deny-action@v2
        with: {command: check advisories}
