# Runs a command as root on Debian, where tools/needs can install what the tests use.
name: debian
on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
permissions:
  contents: read
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      image: golang:1.27-bookworm
      # Tests mount file systems and create namespaces. They also leave orphans, which need an init.
      options: --privileged --init
      volumes: [/tmp] # not on the container's overlay file system
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # upgrade tests build earlier releases
          persist-credentials: false
      - run: git config --global --add safe.directory '*' && apt-get update -qq && apt-get install -y -qq bzip2 zstd
      # A cache cannot be changed, so each run saves its own and starts from the newest. Go drops what no build uses.
      - uses: actions/cache@v5
        with:
          path: |
            /go/pkg/mod
            ~/.cache/go-build
            ~/.cache/golangci-lint
            ~/.cache/strake
          key: ${{ github.workflow }}-${{ hashFiles('**/go.sum') }}-${{ github.sha }}
          restore-keys: |
            ${{ github.workflow }}-${{ hashFiles('**/go.sum') }}-
            ${{ github.workflow }}-
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2 # for the servers that Debian lacks
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: bash -c "$COMMAND"
        env:
          COMMAND: ${{ inputs.command }}
