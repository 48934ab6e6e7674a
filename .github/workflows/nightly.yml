# The long targets. Those that judge a speed are not here, because a shared runner has no steady one.
# Nor is `make move`, which takes its etcd from the machine's mirror of Debian, and a runner has none.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    name: ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        command:
          # Each night has other seeds. The lab and the other campaigns choose and print their own.
          - make sim SEEDS=1000 FIRST="${GITHUB_RUN_NUMBER}000"
          - make fuzz SECONDS=600 FIRST="${GITHUB_RUN_NUMBER}000"
          - make forming FIRST="${GITHUB_RUN_NUMBER}000"
          - make faults
          - make lab MINUTES=20
          - make chaos MINUTES=20
          - make endurance
          - make disasters
          - make s3
          - make greed
          - make schedules
          - make garbage
          - make kills
          - make mutants
          - make coverage
          - make etcd
          - make suites
          - make kubernetes
          - make celery
          - make servers
          - make pythons
          - make lowest
          - make dist
          - sudo env "PATH=$PATH" make chart PYTHON="$PYTHON"
        include:
          # This shows early what the next `make constraints` will break, and what a new installation gets.
          - command: make test CONSTRAINTS=
            packages: prometheus
          - command: make model
            packages: spin
          - command: make patroni
            packages: patroni postgresql
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # `make chart` takes the last release from the history
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - if: matrix.packages
        run: sudo apt-get update && sudo apt-get install --yes ${{ matrix.packages }}
      - run: ${{ matrix.command }}
