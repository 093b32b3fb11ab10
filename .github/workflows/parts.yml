# Runs each part of a script in .ci as a job of its own, after one build that they share.
name: parts

on:
  workflow_call:
    inputs:
      script:
        description: A script that takes --list and the name of a part.
        type: string
        required: true

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  SCRIPT: ${{ inputs.script }}
  # The tests of the containers would otherwise be skipped if no engine starts, and their part would pass.
  WEIR_NEEDS_ENGINE: "1"

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      parts: ${{ steps.list.outputs.parts }}
      rust: ${{ steps.list.outputs.rust }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: |
          bash "$SCRIPT" --list | python3 -c '
          import json, sys, tomllib
          print("parts=" + json.dumps([line.split()[0] for line in sys.stdin]))
          print("rust=" + tomllib.load(open("Cargo.toml", "rb"))["workspace"]["package"]["rust-version"])
          ' >>"$GITHUB_OUTPUT"

  build:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The scripts install their tools as root on Debian.
    container: &debian
      image: rust:${{ needs.list.outputs.rust }}-bookworm
      # Some parts trace processes or start a container engine, whose files cannot be on the container's own overlay.
      options: --init --privileged --volume /tmp
    steps:
      - &checkout
        uses: actions/checkout@v5
        with:
          # Several parts compare with the released commits.
          fetch-depth: 0
          persist-credentials: false
      - &prepare
        name: Prepare the container
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends python3-venv zstd
      - id: cache
        uses: actions/cache@v4
        with:
          path: &built |
            target
            /usr/local/cargo/registry
          key: &key build-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/*') }}-${{ github.sha }}
          # The build of an earlier commit still has the dependencies.
          restore-keys: build-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/*') }}-
      - if: steps.cache.outputs.cache-hit != 'true'
        run: |
          cargo test --workspace --locked --no-run
          bash .ci/python build

  part:
    name: ${{ matrix.part }}
    needs: [list, build]
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container: *debian
    steps:
      - *checkout
      - *prepare
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # If the cache has lost the build, the part makes its own.
      - id: cache
        uses: actions/cache/restore@v4
        with:
          path: *built
          key: *key
      # Cargo goes by the times of files, and this checkout is newer than the build of the same commit.
      - name: Date the source before the build
        if: steps.cache.outputs.cache-hit == 'true'
        run: find . -path ./target -prune -o -exec touch --no-dereference --date=2020-01-01 {} +
      # The script passes if it skips a part for lack of its network. A release must not rest on that.
      - id: part
        name: Run the part, and fail if it is skipped
        env:
          PART: ${{ matrix.part }}
        run: |
          # A pipeline would wait for any server that a failed test has left behind.
          : >"$RUNNER_TEMP/log"
          bash "$SCRIPT" "$PART" >"$RUNNER_TEMP/log" &
          script=$!
          tail --lines=+1 --follow --pid="$script" "$RUNNER_TEMP/log"
          wait "$script"
          if ! grep --text --quiet --line-regexp '[1-9][0-9]* passed, 0 failed, 0 skipped' <(tail -n 1 "$RUNNER_TEMP/log"); then
              echo "::error::$PART was skipped; run this job again"
              exit 1
          fi
