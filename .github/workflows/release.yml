name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    name: Test
    uses: ./.github/workflows/ci.yml

  # The released binaries are built without a cache, so that they depend only on the tagged commit.
  binary:
    name: Binary for ${{ matrix.platform }}
    strategy:
      matrix:
        # Profile-guided optimization runs the binary, so each Linux platform needs a runner of its own.
        include:
          - { platform: linux-amd64, runner: ubuntu-24.04, dir: target/pgo/optimized/x86_64-unknown-linux-gnu }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm, dir: target/pgo/optimized/aarch64-unknown-linux-gnu }
          - { platform: darwin-arm64, runner: macos-15, dir: target }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup toolchain install
      - if: runner.os == 'Linux'
        uses: ./.github/actions/toolchains
      # Each version of Zig accepts other linker arguments, so these two are only updated together.
      - if: runner.os == 'Linux'
        run: |
          python3 -m venv "$RUNNER_TEMP/zig"
          "$RUNNER_TEMP/zig/bin/pip" install ziglang==0.17.1 cargo-zigbuild==0.25.1
          echo "$RUNNER_TEMP/zig/bin" >> "$GITHUB_PATH"
      - name: Build with profile-guided optimization
        if: runner.os == 'Linux'
        env:
          # The training's load generator may need a newer Go than the runner has.
          GOTOOLCHAIN: auto
        run: |
          rustup component add llvm-tools
          cargo xtask binary
      - name: Build without it, because the training needs Linux
        if: runner.os != 'Linux'
        run: cargo rustc --locked --profile dist --package milena --bin milena -- -C lto=fat
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: ${{ matrix.platform }}
          path: ${{ matrix.dir }}/dist/milena
          if-no-files-found: error

  dist:
    name: Build, check and attach the files
    needs: [test, binary]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          persist-credentials: false
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          path: binaries
      - uses: ./.github/actions/toolchains
      - name: Install the prerequisites
        run: |
          sudo apt-get update
          sudo apt-get install --yes binutils-aarch64-linux-gnu debian-archive-keyring jq mmdebstrap python3-venv \
            libgcc-s1-arm64-cross maven qemu-user systemd-container
          rustup toolchain install
      - name: Write the release notes
        run: cargo xtask release-notes "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME" > "$RUNNER_TEMP/notes.md"
      - name: Build and check the files
        run: |
          chmod +x binaries/*/milena
          sudo --preserve-env env "PATH=$PATH" cargo xtask dist \
            --binary linux/amd64=binaries/linux-amd64/milena \
            --binary linux/arm64=binaries/linux-arm64/milena \
            --binary darwin/arm64=binaries/darwin-arm64/milena \
            files
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file "$RUNNER_TEMP/notes.md" files/*
