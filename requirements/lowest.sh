#!/bin/sh
# Installs the oldest release that pyproject.toml allows of each direct dependency into .venv-lowest, and runs the quick
# tests and those of the adapters there. Needs .venv. The extra `training` is left out: its bounds are its lock's.
set -eu
venv=.venv-lowest
uv=.venv/bin/uv

$uv venv --quiet --clear --python .venv/bin/python $venv
$uv pip compile --quiet pyproject.toml --extra kafka --extra local --extra models --extra research \
    --resolution lowest-direct --only-binary :all: --python $venv/bin/python >$venv/lowest.txt
tools=$(grep -oE '^(flask|flask-cors|greenlet|hypothesis|jsonschema|moto|py-partiql-parser|pytest[a-z-]*)==[^ ]+' requirements/dev.lock)
$uv pip install --quiet --python $venv/bin/python --requirement $venv/lowest.txt $tools --editable .
rm -rf quorum_trading.egg-info # left by the build, it would hide the installed metadata from the tests

# Old releases use what their own dependencies have since deprecated.
$venv/bin/python -m pytest -q -W ignore::DeprecationWarning -m 'not nightly' "$@" \
    tests/connectors tests/files tests/importers/downloads tests/runtime/test_environment.py tests/user_code \
    tests/crosscheck/test_stock_downloads.py tests/integration/test_stack.py
QUORUM_TIER=quick $venv/bin/python -m pytest -q -W ignore::DeprecationWarning --ignore tests/browser "$@"
