# Every night: all tests with a random seed, whole clusters in the simulation with seeds that no earlier night has had
# (docs/internals/simulation.md), all fuzz targets, the address sanitizer, nodes in full containers, and the advisories
# for the dependencies (docs/internals/testing.md).
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: Rust
        run: rustup toolchain install --profile minimal 1.100.1 && rustup default 1.100.1
      - uses: azure/setup-helm@v4
      - uses: mamba-org/setup-micromamba@v2
      - name: All tests with a random seed
        run: tools/test --long
      - name: active-cores auto on 64 projected cores
        if: ${{ !cancelled() }}
        run: SLOTCORE_PROJECTED_CORES=64 cargo test --test simulator -- projected::one_hot_key projected::under_a_quota

  # Other runs build the profile `dev`.
  readme:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - name: Rust
        run: rustup toolchain install --profile minimal 1.100.1 && rustup default 1.100.1
      - name: The tests, on the build of tools/cluster
        run: tools/cluster start && tools/cluster clean && tools/test

  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - name: Rust
        run: rustup toolchain install --profile minimal 1.100.1 && rustup default 1.100.1
      # Each failing seed prints the command that replays it at this commit.
      - name: New seeds of data lives
        env:
          SLOTCORE_SIM_SEEDS: 10000
        run: |
          export SLOTCORE_SIM_FIRST=$((GITHUB_RUN_NUMBER * SLOTCORE_SIM_SEEDS))
          cargo test --test clusters seeds::random -- --exact --nocapture
      - name: New seeds of topology lives
        if: ${{ !cancelled() }}
        env:
          SLOTCORE_SIM_SEEDS: 10000
        run: |
          export SLOTCORE_SIM_FIRST=$((GITHUB_RUN_NUMBER * SLOTCORE_SIM_SEEDS))
          cargo test --test clusters seeds::random_topology -- --exact --nocapture

  sync:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - name: Rust
        run: rustup toolchain install --profile minimal 1.100.1 && rustup default 1.100.1
      - name: New seeds of sync lives
        env:
          SLOTCORE_SIM_SEEDS: 10000
        run: |
          export SLOTCORE_SIM_FIRST=$((GITHUB_RUN_NUMBER * SLOTCORE_SIM_SEEDS))
          cargo test --test clusters seeds::random_sync -- --exact --nocapture
      - name: New seeds of group lives
        if: ${{ !cancelled() }}
        env:
          SLOTCORE_SIM_SEEDS: 5000
        run: |
          export SLOTCORE_SIM_FIRST=$((GITHUB_RUN_NUMBER * SLOTCORE_SIM_SEEDS))
          cargo test --test clusters seeds::random_group -- --exact --nocapture
      - name: The model of the protocol
        if: ${{ !cancelled() }}
        run: sudo apt-get update -q && sudo apt-get install -q -y spin && tools/model

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      # Each night goes on with the inputs of the last one that passed. A cache cannot be changed, so each has a new key.
      - uses: actions/cache@v4
        with:
          path: target/fuzz/corpus
          key: fuzz-corpus-${{ github.run_id }}
          restore-keys: fuzz-corpus-
      - name: Rust
        run: rustup toolchain install --profile minimal 1.100.1 && rustup default 1.100.1
      - name: Five minutes for each target
        run: tools/fuzz all 300
      - name: Inputs that failed
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: fuzz-crashes
          path: |
            target/fuzz/crashes
            target/fuzz/*.log
          if-no-files-found: ignore

  sanitizer:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - name: Rust
        run: rustup toolchain install --profile minimal 1.100.1 && rustup default 1.100.1
      - name: Unit tests under the address sanitizer
        run: tools/sanitize

  # The tools need root to make memory cgroups. Each prints the command that repeats a failure.
  containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - name: Rust
        run: rustup toolchain install --profile minimal 1.100.1 && rustup default 1.100.1
      - uses: mamba-org/setup-micromamba@v2
      - name: The node and its peer
        id: programs
        run: |
          cargo build --release --locked
          micromamba create --quiet --yes --prefix "$PWD/target/peers/redis8" --channel conda-forge redis-server=8.8
      - name: Loads and events with a new seed
        timeout-minutes: 90
        run: >-
          sudo tools/container-sweep --server target/release/slotcore --peer target/peers/redis8/bin/redis-server
          --seed "$GITHUB_RUN_NUMBER" --draws 200 --large-draws 50 --jobs 2
      - name: Ordinary loads with and without a container
        if: ${{ !cancelled() && steps.programs.outcome == 'success' }}
        timeout-minutes: 45
        run: sudo tools/ordinary-matrix --server target/release/slotcore --peer target/peers/redis8/bin/redis-server

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - name: Rust
        run: rustup toolchain install --profile minimal 1.100.1 && rustup default 1.100.1
      - uses: mamba-org/setup-micromamba@v2
      # This installs cargo-deny in the version that the lints use.
      - name: Linters
        run: tools/check --install
      - name: Known vulnerabilities and yanked crates
        run: target/native-lints/bin/cargo-deny --locked check advisories
