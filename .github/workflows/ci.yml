# The one gate is .ci/run, which also runs locally; this file only calls it.
name: ci
on:
  push: {branches: [main]}
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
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
          key: ${{ runner.os }}-${{ hashFiles('Cargo.lock', 'e2e/src/tools.rs') }}
      - run: bash .ci/run
