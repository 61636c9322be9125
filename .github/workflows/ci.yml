name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  linux:
    name: ${{ matrix.target }}
    strategy:
      fail-fast: false
      matrix:
        target: [gate, lint]
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container: &debian
      image: golang:1.27-bookworm # as root on Debian 12, the scripts install the servers
      # --init reaps orphans, or a killed process would seem to live on. Tests mount small disks and
      # create PID namespaces, and make nightly starts a container engine, which needs the host's
      # cgroups and a /tmp that is no overlay. Each Postgres takes shared memory.
      options: --init --privileged --cgroupns=host --volume /tmp --shm-size=1g
    steps:
      - &checkout
        uses: actions/checkout@v5
        with: {fetch-depth: 0} # scripts/compat builds the last release from the history
      - &trust-checkout
        run: git config --system --add safe.directory '*' # the runner's user owns the folder
      - &micromamba
        uses: mamba-org/setup-micromamba@v2 # for scripts/extra-servers
        with: {init-shell: none}
      - run: make ${{ matrix.target }}

  plan: # tools/stages/plan.go divides make nightly into jobs
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 10
    outputs:
      jobs: ${{ steps.plan.outputs.jobs }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with: {go-version: "1.27"}
      - id: plan
        run: |
          jobs=$(scripts/stages -jobs nightly)
          echo "jobs=$jobs" >>"$GITHUB_OUTPUT"

  nightly:
    name: nightly, ${{ matrix.stages }}
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        stages: ${{ fromJSON(needs.plan.outputs.jobs) }}
    runs-on: ubuntu-latest
    timeout-minutes: 150
    container: *debian
    steps:
      - *checkout
      - *trust-checkout
      - *micromamba
      - run: scripts/stages ${{ matrix.stages }}

  without-servers:
    name: without servers, on ${{ matrix.os }}
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    env:
      INTERLOCK_SERVERS: env # macOS has no Docker here, and Windows' runs no Linux images
    steps:
      - run: git config --global core.autocrlf false # tests compare files byte by byte
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with: {go-version: "1.27"}
      - run: go test ./... ./cmd/interlock/... ./test/simulated/sim ./internal/harness/torture
      - if: runner.os == 'macOS'
        run: make demo quick # the scripts, on bash 3.2 and BSD's tools
