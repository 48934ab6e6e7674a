# The tests that .ci/run leaves out, and the campaigns. Campaigns that judge a speed, such as `slow` and `crowd`,
# are not here, because a shared runner has no steady one.
# Nor are the campaigns `move`, `engines` and `guest`. They take etcd, Docker, systemd and a kernel from the
# machine's mirror of Debian, and a runner has none.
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
          - make campaign NAME=fuzz SECONDS=600 FIRST="${GITHUB_RUN_NUMBER}000"
          - make campaign NAME=forming FIRST="${GITHUB_RUN_NUMBER}000"
          - make campaign NAME=faults FIRST="${GITHUB_RUN_NUMBER}000"
          - make campaign NAME=garbage FIRST="${GITHUB_RUN_NUMBER}000"
          - make campaign NAME=recipes FIRST="${GITHUB_RUN_NUMBER}000"
          - make campaign NAME=releases FIRST="${GITHUB_RUN_NUMBER}000"
          - make campaign NAME=outages FIRST="${GITHUB_RUN_NUMBER}000"
          - make campaign NAME=memory FIRST="${GITHUB_RUN_NUMBER}000"
          - make lab MINUTES=20
          - make campaign NAME=chaos MINUTES=20
          - make campaign NAME=chaos MINUTES=20 CLUSTER=1
          - make campaign NAME=zeromq
          - make campaign NAME=endurance
          - make campaign NAME=workday
          - make campaign NAME=disasters
          - make campaign NAME=s3
          - make campaign NAME=greed
          - make campaign NAME=schedules
          - make campaign NAME=kills
          - make campaign NAME=mutants
          - make campaign NAME=coverage
          - make campaign NAME=etcd
          - make campaign NAME=suites
          - make campaign NAME=kubernetes
          - make campaign NAME=celery
          - make campaign NAME=servers
          - make dist
          - sudo env "PATH=$PATH" make campaign NAME=chart
        include:
          - command: make full
            packages: prometheus
          # This shows early what the next `make constraints` will break, and what a new installation gets.
          # The order is random, because each test must pass in any.
          - command: make test full CONSTRAINTS= PYTEST_ADDOPTS=--random-order
            packages: prometheus
          - command: make campaign NAME=model
            packages: spin
          - command: make campaign NAME=balancer
            packages: haproxy
          - command: make campaign NAME=django
            packages: postgresql
          - command: make campaign NAME=patroni
            packages: patroni postgresql
          - command: make campaign NAME=windows
            packages: wine wine64
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # `make campaign NAME=chart` takes the last release from the history
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - if: matrix.packages
        run: sudo apt-get update && sudo apt-get install --yes ${{ matrix.packages }}
      - run: ${{ matrix.command }}

  client:
    name: The client on ${{ matrix.system }}
    runs-on: ${{ matrix.system }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        system: [windows-2025, macos-15]
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      # The extra `test` has packages that these tests do not need, and that may not install here.
      - run: python -m pip install --constraint constraints.txt --editable . pytest pytest-xdist hypothesis gevent
      - run: python -m pytest -n 4 tests/unit/kvstore/client tests/system/programs
