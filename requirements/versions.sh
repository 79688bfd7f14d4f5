#!/bin/sh
# Replays the golden session and the examples in .venv and under the next Python, with different hash seeds, and fails if
# the logs differ. Says so if that Python is missing, or Rust, which builds the packages that have no wheel for it.
set -eu
next=3.15
venv=.venv-$next
if ! "python$next" -V >/dev/null 2>&1 || ! command -v cargo >/dev/null; then
    echo "versions: SKIPPED: this needs Python $next and Rust" >&2
    exit 0
fi

"python$next" -m venv --clear "$venv"
"$venv/bin/pip" install --quiet --require-hashes --no-deps -r requirements/core.lock
"$venv/bin/pip" install --quiet --no-index --no-build-isolation --no-deps --editable .

runs=$(mktemp -d)
trap 'rm -rf "$runs"' EXIT
for book in tests/golden/session/book.yaml examples/btc.yaml examples/pair.yaml; do
    PYTHONHASHSEED=1 .venv/bin/quorum replay "$book" --out "$runs/own/$book" --no-report >/dev/null
    PYTHONHASHSEED=2 "$venv/bin/quorum" replay "$book" --out "$runs/next/$book" --no-report >/dev/null
    if ! cmp -s "$runs/own/$book/log/SHA256SUMS" "$runs/next/$book/log/SHA256SUMS"; then
        echo "versions: Python $next writes another log for $book" >&2
        exit 1
    fi
done
echo "versions: Python $next writes the same logs"
