# Every night: whole clusters in the simulation, with seeds that no earlier night has had (docs/simulation.md).
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - name: Rust
        run: rustup toolchain install --profile minimal 1.95.0 && rustup default 1.95.0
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
