name: changes
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: changes-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  ci:
    uses: ./.github/workflows/debian.yml
    with:
      command: .ci/run

  # Build, mount and copy a tree on Apple silicon, and on Linux for arm64.
  smoke:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: sudo tools/needs run
        if: runner.os == 'Linux'
      - run: make build
      - run: tools/smoke
      - run: go test ./internal/core/host

  # The action of this repository, on a real runner.
  action:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: make build && mkdir "$RUNNER_TEMP/bucket"
      - id: strake
        uses: ./
        with:
          binary: bin/strake
          bucket: file://${{ runner.temp }}/bucket
          password: only for this throwaway store
      - run: mountpoint "$MOUNT" && cp -r docs "$MOUNT/" && diff -r docs "$MOUNT/docs"
        env:
          MOUNT: ${{ steps.strake.outputs.path }}
