# The three checks of CONTRIBUTING.md. They run as root, since they make networks and mounts of their own.
name: checks

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # Each change gets .ci/run and the race detector, and main all of .ci/more.
  # A tag or a start by hand adds each step of .ci/long.
  choose:
    runs-on: ubuntu-24.04
    outputs:
      checks: ${{ steps.list.outputs.checks }}
    steps:
      - uses: actions/checkout@v7
      - id: list
        run: |
          checks() {
            echo .ci/run
            if [ "$GITHUB_EVENT_NAME" = pull_request ]; then echo .ci/more prepare race; else echo .ci/more; fi
            if [ "$GITHUB_EVENT_NAME" = workflow_dispatch ] || [ "$GITHUB_REF_TYPE" = tag ]; then
              .ci/long --list | sed '/^prepare$/d; s,^,.ci/long prepare ,'
            fi
          }
          echo "checks=$(checks | jq -cRn '[inputs]')" >>"$GITHUB_OUTPUT"

  check:
    needs: choose
    name: ${{ matrix.check }}
    runs-on: ubuntu-24.04
    container:
      image: golang:1.27-bookworm
      options: --privileged --init
      volumes:
        - /tmp # the systemd step mounts overlays, whose upper directory cannot be on Docker's own overlay
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        check: ${{ fromJSON(needs.choose.outputs.checks) }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # older versions are built from the history
      - uses: actions/setup-node@v6
        with:
          node-version: "26"
      - uses: actions/cache@v6
        with:
          path: |
            /go/pkg/mod
            ~/.cache
          key: ${{ matrix.check }}-${{ hashFiles('**/go.sum') }}
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: bash -c "$CHECK"
        env:
          CHECK: ${{ matrix.check }}

  # The other platforms of docs/platforms.md, on their own systems. Most of the remaining tests need Linux.
  platform:
    name: ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - runner: ubuntu-24.04-arm
            packages: ./...
          - runner: macos-15
            packages: ./recipes ./recipes/setting ./recipes/schedule ./node/nodetest
          - runner: windows-2025
            packages: ./recipes ./recipes/setting ./recipes/schedule ./node/nodetest
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
      - run: go vet -tags=full ./...
      - run: go run ./examples/hello
      - run: go test -tags=full ${{ matrix.packages }}
