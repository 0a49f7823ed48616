name: Simulator

on:
  workflow_dispatch:
  schedule:
    - cron: "43 2 * * 0"

permissions:
  contents: read

jobs:
  fresh-seeds:
    name: An hour of fresh seeds
    runs-on: ubuntu-24.04
    timeout-minutes: 100
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - run: rustup toolchain install
      # The memory of a process grows with each seed, so the hour has six of them.
      - run: |
          status=0
          for _ in 1 2 3 4 5 6; do
            now=$(date +%s)
            cargo xtask sim --scene combined --seeds "${now}000000..${now}999999" --minutes 10 --jobs "$(nproc)" || status=1
          done
          exit "$status"
