"""Recomputes a run's checksums after tampering, as a careful forger would."""

from hashlib import sha256
from pathlib import Path

from quorum.runs.log import SUMS, FileLog, log_sha256_of, sums_text


def seal(run: Path) -> None:
    """Rewrite `SHA256SUMS`, and its digest in `summary.json` if that file exists."""
    log = run / "log"
    known = log_sha256_of(run)
    sums = {topic: sha256((log / f"{topic}.jsonl").read_bytes()).hexdigest() for topic in FileLog.topics}
    (log / SUMS).write_text(sums_text(sums))
    summary = run / "summary.json"
    if summary.is_file():
        summary.write_bytes(summary.read_bytes().replace(known.encode(), log_sha256_of(run).encode()))
