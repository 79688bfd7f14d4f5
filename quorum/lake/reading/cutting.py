"""Cuts the whole copy of a lake's log at a journal record. The lines are copied as bytes, without decoding events."""

from collections.abc import Iterable, Iterator
from hashlib import sha256
from itertools import batched, islice
from pathlib import Path

import msgspec

from quorum.files.size_limits import file_lines
from quorum.replay.audit.log import EventHead
from quorum.runs.log import BATCH_EVENTS, DERIVED_TOPICS, JOURNAL, SUMS, digest_of, sums_text
from quorum.runs.rundir import LOG
from quorum.streams.ops.export import Exported


def copy_until(whole: Path, out: Path, last_seq: int) -> Exported:
    """Copy the log in the folder `whole` to `out`, up to the journal record `last_seq` and the events that it causes.

    `copy_log` must have written that log, so that the journal has no gap, and no event is repeated.
    """
    (out / LOG).mkdir(parents=True, exist_ok=True)
    counts: dict[str, int] = {}
    sums: dict[str, str] = {}
    for topic in (JOURNAL, *DERIVED_TOPICS):
        name = f"{LOG}/{topic}.jsonl"
        lines = file_lines(whole / name)
        kept = islice(lines, last_seq) if topic == JOURNAL else _caused_until(lines, last_seq)
        counts[topic], sums[topic] = _write(out / name, kept)
    (out / LOG / SUMS).write_bytes(sums_text(sums).encode())

    derived_count = sum(counts[topic] for topic in DERIVED_TOPICS)
    return Exported(counts[JOURNAL], derived_count, duplicates=0, log_sha256=digest_of(sums))


def _caused_until(lines: Iterable[bytes], last_seq: int) -> Iterator[bytes]:
    """Yield the lines of the derived events that no journal record after `last_seq` has caused."""
    read_head = msgspec.json.Decoder(EventHead).decode
    return (line for line in lines if read_head(line).seq <= last_seq)


def _write(path: Path, lines: Iterable[bytes]) -> tuple[int, str]:
    """Write lines to a file, and return their number and their SHA-256."""
    count = 0
    digest = sha256()
    with path.open("wb") as file:
        for batch in batched(lines, BATCH_EVENTS, strict=False):
            block = b"".join(batch)
            file.write(block)
            digest.update(block)
            count += len(batch)
    return count, digest.hexdigest()
