name: Interop

# Runs each interop part that CI leaves out. The jobs read the cache that ci.yml writes on main.
on:
  schedule:
    - cron: "17 7 * * 1"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"
  # The commit of the last release.
  PREVIOUS_RELEASE: a7b0de03cf0a56f1820f3d254973d3fd27a921a8

defaults:
  run:
    # Unlike the default shell, this one fails if any command of a pipeline does.
    shell: bash

jobs:
  list:
    name: List the parts
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: actions/cache/restore@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: |
            ~/.cargo/registry
            target/debug
            target/sim
          key: cargo-interop-${{ runner.os }}-${{ runner.arch }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml') }}
      - run: rustup toolchain install
      # A part that cannot run fails. These runners have no cgroups v1 and no jars of Strimzi.
      - id: list
        run: |
          runnable='[inputs] - ["kubelet", "kubernetes", "overload", "strimzi"]'
          parts=$(cargo xtask interop --list | jq --null-input --raw-input --compact-output "$runnable")
          echo "parts=$parts" >> "$GITHUB_OUTPUT"

  part:
    name: ${{ matrix.part }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    env:
      PART: ${{ matrix.part }}
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
          # The history includes the previous release.
          fetch-depth: 0
      - uses: ./.github/actions/toolchains
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      - uses: actions/cache/restore@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: |
            ~/.cargo/registry
            target/debug
            target/sim
          key: cargo-interop-${{ runner.os }}-${{ runner.arch }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml') }}
      - name: Install the prerequisites
        run: |
          sudo apt-get update
          sudo apt-get install --yes btrfs-progs debian-archive-keyring rapidjson-dev xfsprogs
          sudo --preserve-env env "PATH=$PATH" .ci/run packages
      # Checkouts must not share a target directory, so this one is outside the workspace.
      - name: Build the previous release
        if: matrix.part == 'upgrade'
        run: |
          git worktree add --detach "$RUNNER_TEMP/previous" "$PREVIOUS_RELEASE"
          cd "$RUNNER_TEMP/previous"
          sudo --preserve-env env "PATH=$PATH" cargo build --locked --release
          echo "MILENA_PREVIOUS_BIN=$PWD/target/release/milena" >> "$GITHUB_ENV"
      # Several parts create namespaces and mounts. PART is not quoted, because it can end in `--long`.
      - name: Run the part
        run: sudo --preserve-env env "PATH=$PATH" cargo xtask interop $PART
