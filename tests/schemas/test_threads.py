"""Threads may decode a type for the first time together. Before msgspec 0.23, that ended in a segmentation fault."""

import subprocess
import sys

import pytest

from tests.support.patience import PATIENCE_S

pytestmark = pytest.mark.slow

RACE = """
import contextlib, sys, threading, time
import msgspec
from quorum.schemas import codec
from quorum.schemas.book.book import Book
from quorum.schemas.errors import RefusedError
from quorum.schemas.topics import EVENT_TYPES
from quorum.schemas.values import unbounded

def invalid_events():
    for kind in EVENT_TYPES:
        together.wait()
        with contextlib.suppress(RefusedError):
            codec.decode(b'{"type":"%b","id":"a","key":"","occurred_at":0}' % kind.__name__.encode())

def books():
    together.wait()
    msgspec.json.decode(b'{"name":"b","instruments":[{"id":"A/USD@x"}],"risk":{}}', type=Book)

class Usage(msgspec.Struct):
    tokens: "time.sleep(0.2) or int"  # holds the first thread up while Reply is half analyzed

class Reply(msgspec.Struct):
    usage: Usage

def replies():
    time.sleep(0.01 * together.wait())
    assert msgspec.json.decode(b'{"usage":{"tokens":1}}', type=Reply).usage.tokens == 1

for kind in EVENT_TYPES:
    unbounded(kind)  # as by a thread that is a little ahead
sys.setswitchinterval(1e-6)
together = threading.Barrier(8)
for _ in range(together.parties):
    threading.Thread(target=globals()[sys.argv[1]]).start()
"""


@pytest.mark.parametrize("what", ["invalid_events", "books", "replies"])
def test_threads_that_decode_a_new_type_together_do_not_crash(what: str) -> None:
    done = subprocess.run([sys.executable, "-c", RACE, what], capture_output=True, timeout=PATIENCE_S, check=False)
    assert (done.returncode, done.stderr) == (0, b"")
