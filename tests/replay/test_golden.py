"""The golden session replays to the same bytes, passes its audit, and fails it after tampering."""

import shutil
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path

import pytest

from quorum.books.files import load_book
from quorum.replay.audit.run import audit
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions
from quorum.schemas.errors import DivergedError

SESSION = Path(__file__).parents[1] / "golden" / "session"
Lines = list[bytes]


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """A copy of the golden session to tamper with."""
    return Path(shutil.copytree(SESSION, tmp_path / "session"))


def test_the_golden_session_replays_byte_for_byte(tmp_path: Path) -> None:
    settings = BacktestOptions(archive=SESSION / "archive", out=tmp_path, report=False)
    summary = RunningReplay(load_book(SESSION / "book.yaml"), settings).run(lambda _: None)
    for recorded in sorted((SESSION / "log").iterdir()):
        assert (tmp_path / "log" / recorded.name).read_bytes() == recorded.read_bytes(), recorded.name
    assert summary.log_sha256 == sha256((SESSION / "log" / "SHA256SUMS").read_bytes()).hexdigest()


def test_the_golden_session_passes_its_audit() -> None:
    lines = {path.stem: path.read_bytes().count(b"\n") for path in (SESSION / "log").glob("*.jsonl")}
    assert _audit(SESSION) == (lines.pop("journal"), 228, sum(lines.values()))


def _audit(run: Path) -> tuple[int, int, int]:
    audited = audit(run, run / "archive")
    return audited.journal_entries, audited.market_events, audited.derived_events


def _replace(old: bytes, new: bytes, start: int = 0) -> Callable[[Lines], None]:
    def tamper(lines: Lines) -> None:
        at = next(i for i, line in enumerate(lines) if i >= start and old in line)
        lines[at] = lines[at].replace(old, new, 1)

    return tamper


def _drop_first(kind: bytes) -> Callable[[Lines], None]:
    return lambda lines: lines.remove(next(line for line in lines if b'"type":"%b"' % kind in line))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("file", "tamper", "error"),
    [
        ("log/journal.jsonl", _replace(b'"type":"OrderFilled"', b'"type":"OrderFilled"'), ""),
        ("log/journal.jsonl", _replace(b'"price":"', b'"price":"1'), "journal.jsonl differs at journal record"),
        ("log/journal.jsonl", _replace(b'"action":"BUY"', b'"action":"SELL"'), "journal.jsonl differs"),
        ("log/journal.jsonl", _drop_first(b"OrderFilled"), "differs"),
        ("log/journal.jsonl", _drop_first(b"ClockTicked"), "differs"),
        ("log/journal.jsonl", lambda lines: lines.insert(3, lines.pop(9)), "journal.jsonl differs"),
        ("log/orders.jsonl", _replace(b'"quantity":"', b'"quantity":"9'), "orders.jsonl differs"),
        ("log/risk-decisions.jsonl", lambda lines: lines.pop(), "rebuilt"),
        ("log/portfolio.jsonl", lambda lines: lines.append(lines[-1]), "does not emit"),
        (
            "archive/bars/bars.jsonl",
            _replace(b'"high": 30', b'"high": 31', 1),
            "differs",
        ),  # no indicator reads the first
        ("archive/bars/bars.jsonl", lambda lines: lines.pop(30), "differs"),
    ],
)
def test_audit_locates_tampering_in_the_golden_session(
    copy: Path, file: str, tamper: Callable[[Lines], None], error: str
) -> None:
    path = copy / file
    lines = path.read_bytes().splitlines(keepends=True)
    tamper(lines)
    path.write_bytes(b"".join(lines))
    if not error:
        assert _audit(copy) == _audit(SESSION)
        return
    with pytest.raises(DivergedError, match=error):
        _audit(copy)
