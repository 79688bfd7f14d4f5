# Simulates 10,000 new seeds every night. The log has the command that repeats each failure; see docs/faults.md.
name: simulation

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: make simulate SEEDS=10000 FIRST=$((GITHUB_RUN_NUMBER * 10000))
