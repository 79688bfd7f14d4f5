"""The audit reports the first difference, for any block size and before any later failure."""

import shutil
from pathlib import Path

import pytest

from quorum.replay.audit import log as audit_log
from quorum.replay.audit.run import audit
from quorum.schemas.errors import DivergedError, QuorumError
from quorum.schemas.events.execution import OrderFilled

SESSION = Path(__file__).parents[2] / "golden" / "session"


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    """A copy of the golden session to tamper with."""
    return Path(shutil.copytree(SESSION, tmp_path / "session"))


def lines_of(run: Path, topic: str) -> list[bytes]:
    return (run / "log" / f"{topic}.jsonl").read_bytes().splitlines(keepends=True)


def spoil(run: Path, topic: str, at: int) -> None:
    """Corrupt the `seq` of a line."""
    lines = lines_of(run, topic)
    lines[at] = lines[at].replace(b'"seq":', b'"seq":1', 1)
    (run / "log" / f"{topic}.jsonl").write_bytes(b"".join(lines))


def audit_error(run: Path) -> str:
    """Return the error that ends the audit."""
    with pytest.raises(QuorumError) as raised:
        audit(run, run / "archive")
    return str(raised.value)


@pytest.mark.slow
@pytest.mark.parametrize(
    "spoiled",
    [
        (("portfolio", 0),),
        (("signals", 17),),
        (("verdict-requests", -1),),
        (("orders", 3), ("proposals", 5)),
        (("proposals", 1), ("orders", 9)),
        (("portfolio", -1), ("signals", -1), ("risk-decisions", 4)),
    ],
    ids=str,
)
def test_audit_reports_the_same_first_difference_for_any_block_size(
    spoiled: tuple[tuple[str, int], ...], copy: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for topic, at in spoiled:
        spoil(copy, topic, at)
    monkeypatch.setattr(audit_log, "BLOCK_EVENTS", 1)
    one_by_one = audit_error(copy)
    assert one_by_one.startswith(tuple(f"{topic}.jsonl differs" for topic, _ in spoiled))
    for block_events in (2, 7, 4096):
        monkeypatch.setattr(audit_log, "BLOCK_EVENTS", block_events)
        assert audit_error(copy) == one_by_one


def test_audit_reports_an_extra_event_at_the_end_of_a_file(copy: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audit_log, "BLOCK_EVENTS", 16)
    (copy / "log" / "orders.jsonl").write_bytes(b"".join([*lines_of(copy, "orders"), b"{}\n"]))
    assert audit_error(copy).startswith("orders.jsonl contains an event that the run")


def test_audit_reports_a_missing_final_line_break(copy: Path) -> None:
    path = copy / "log" / "portfolio.jsonl"
    path.write_bytes(path.read_bytes().removesuffix(b"\n"))
    assert "without its line break" in audit_error(copy)


def test_audit_reports_a_difference_before_a_later_agent_failure(copy: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def book(_desk: object, _holding: object, fill: OrderFilled) -> None:
        raise ZeroDivisionError(fill.id)

    monkeypatch.setattr("quorum.agents.accounts.stage.book", book)
    assert "desk failed" in audit_error(copy)
    spoil(copy, "proposals", 0)
    assert audit_error(copy).startswith("proposals.jsonl differs")


def test_audit_reports_a_difference_before_a_truncated_archive(copy: Path) -> None:
    bars = copy / "archive" / "bars" / "bars.jsonl"
    bars.write_bytes(b"".join(bars.read_bytes().splitlines(keepends=True)[:-20]))
    assert "fewer market events than the run read" in audit_error(copy)
    spoil(copy, "signals", 0)
    with pytest.raises(DivergedError, match=r"signals\.jsonl differs"):
        audit(copy, copy / "archive")
