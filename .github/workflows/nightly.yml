# Runs every test at full size, and simulates 10,000 new seeds. The log has the command that repeats a failed seed.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0 # the manual's tests need a network namespace
      - name: Fetch the other projects' recordings
        run: |
          export QUORUM_CLONES="$RUNNER_TEMP/clones"
          echo "QUORUM_CLONES=$QUORUM_CLONES" >>"$GITHUB_ENV"
          make setup
          .venv/bin/python -m tests.support.clones >"$RUNNER_TEMP/fetch.sh"
          sh -e "$RUNNER_TEMP/fetch.sh"
      - run: .ci/run nightly

  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - run: make simulate SEEDS=10000 FIRST=$((GITHUB_RUN_NUMBER * 10000))
