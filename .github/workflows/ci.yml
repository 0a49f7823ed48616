name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  # New advisories appear without a commit.
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    name: ${{ matrix.job }} on Linux amd64
    strategy:
      fail-fast: false
      matrix:
        # The sections of a job share a build. A test of xtask requires that each section of .ci/run has a job.
        include:
          - { job: style, sections: fmt tidy deny actions features book lint }
          - { job: clippy, sections: clippy minimal docs }
          - { job: test, sections: test }
          - { job: interop, sections: interop }
          - { job: simulator, sections: plants scenes sim }
    runs-on: ubuntu-24.04
    timeout-minutes: 100
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: |
            ~/.cargo/registry
            target/debug
            target/sim
          key: cargo-${{ matrix.job }}-${{ runner.os }}-${{ runner.arch }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml') }}
      - name: Install the keys of the image's Debian packages
        run: sudo apt-get update && sudo apt-get install --yes debian-archive-keyring
      # The tests of the image, the package and the chart create namespaces and mounts.
      - run: sudo --preserve-env env "PATH=$PATH" .ci/run packages ${{ matrix.sections }}
      - name: Make the build readable for the cache
        run: sudo chown -R "$USER" ~/.cargo target

  tests:
    name: Tests on ${{ matrix.runner }}
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - name: Install a current bash and GNU timeout for .ci/run
        if: runner.os == 'macOS'
        run: |
          brew install bash coreutils
          echo "$(brew --prefix coreutils)/libexec/gnubin" >> "$GITHUB_PATH"
      - uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: |
            ~/.cargo/registry
            target/debug
            target/sim
          key: cargo-${{ runner.os }}-${{ runner.arch }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml') }}
      - run: rustup toolchain install
      - run: .ci/run test
