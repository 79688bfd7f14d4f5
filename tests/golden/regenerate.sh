#!/bin/sh
# Rewrites the golden session's log with the current code. Run it from the top of the repository.
set -e
run=$(mktemp -d)
.venv/bin/quorum replay tests/golden/session/book.yaml --out "$run" --no-report
cp "$run/book.json" tests/golden/session/
cp "$run"/log/* tests/golden/session/log/
rm -r "$run"
