# The gate and the suites are in .ci/run, which also runs locally. The gate runs for every change, and the suites every night.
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
env:
  RUSTUP_TOOLCHAIN: "1.100"
jobs:
  plan:
    runs-on: ubuntu-24.04
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    steps:
      - uses: actions/checkout@v5
      # A suite with Kubernetes runs on both ends of the supported versions.
      - id: list
        run: |
          suites=
          case $GITHUB_EVENT_NAME in schedule | workflow_dispatch) suites=$(bash .ci/run list) ;; esac
          jobs=$(jq -cn --arg suites "$suites" '[{suite: ""}] + [$suites | split("\n")[] |
            if test("^(operator|kubelets|upgrade)") then {suite: ., kubernetes: ("oldest", "newest")} else {suite: .} end]')
          echo "jobs=$jobs" >>"$GITHUB_OUTPUT"
  run:
    needs: plan
    name: ${{ matrix.suite || 'gate' }} ${{ matrix.kubernetes }}
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.plan.outputs.jobs) }}
    runs-on: ubuntu-24.04
    # Building and running the fuzzers takes two hours on two busy cores.
    timeout-minutes: ${{ matrix.suite == 'fuzz' && 180 || 75 }}
    env:
      SUITE: ${{ matrix.suite }}
      VIVACE_KUBERNETES: ${{ matrix.kubernetes || 'oldest' }}
    steps:
      # Some suites build releases from the history.
      - uses: actions/checkout@v5
        with: {fetch-depth: 0}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/setup-go@v6
        with: {go-version: "1.27", cache: false}
      - uses: actions/setup-java@v5
        if: matrix.suite == 'clients'
        with: {distribution: temurin, java-version: "25"}
      - uses: actions/setup-node@v5
        with: {node-version: "26"}
      - uses: actions/setup-python@v6
        with: {python-version: "3.15"}
      # The suites run cold, because their caches would displace the gate's.
      - uses: actions/cache@v5
        if: matrix.suite == ''
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/vivace
          key: ${{ runner.os }}-${{ env.RUSTUP_TOOLCHAIN }}-${{ hashFiles('Cargo.lock', 'e2e/src/tools.rs') }}
      # Root, for network namespaces, cgroups and the Kubernetes node.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" bash .ci/run ${SUITE:+"$SUITE"}
      - if: always()
        run: sudo chown -R "$USER" ~/.cargo ~/.cache
  # The tutorial, with the runner's Chrome and its driver.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    env:
      CARGO_INCREMENTAL: "0"
      VIVACE_BIN: ${{ github.workspace }}/target/trial/vivace
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo vivace --version
      - run: cargo test --locked -p vivace-e2e --test e2e the_tutorial -- --ignored
      - run: cargo test --locked -p vivace-wal
  advisories:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          # cargo-deny panics on the dev-dependency of `crds` on itself.
          arguments: --all-features --exclude-dev
          command: check advisories
          rust-version: ${{ env.RUSTUP_TOOLCHAIN }}
