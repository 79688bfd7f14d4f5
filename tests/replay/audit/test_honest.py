"""Honest runs pass their audit, even if they were stopped or their archive grew; forged runs fail it."""

import shutil
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from quorum.archive.reader.archive import open_archive
from quorum.archive.reader.row_tally import RowTally
from quorum.books.files import load_book
from quorum.connectors.voters import Answer, Opinion, computed
from quorum.ledger.money import ZERO
from quorum.market.frame import Frame
from quorum.replay.audit.live import origin_of_fills
from quorum.replay.audit.run import audit
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.run import RunningReplay, run_facts
from quorum.replay.settings import BacktestOptions
from quorum.runs.log import JOURNAL
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_MIN, Event
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.codec import decode, encode, encode_lines
from quorum.schemas.errors import ArchiveError, DivergedError
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.operations import AlertRaised, ProcessingFailed
from tests.support.connectors.models.stubmodel import stub_model
from tests.support.replay.archives import BTC, DAY, archive, bar, trade, tweet
from tests.support.replay.cassettes import bars, book, replay
from tests.support.replay.forging import seal
from tests.support.schemas.samples import full

SESSION = Path(__file__).parents[2] / "golden" / "session"
LINES = {path.stem: len(path.read_bytes().splitlines()) for path in (SESSION / "log").glob("*.jsonl")}
DERIVED = sum(LINES.values()) - LINES["journal"]
BOOK = load_book(SESSION / "book.yaml")


def run_of(out: Path, **changes: Any) -> Path:
    """Replay the golden session."""
    settings: dict[str, Any] = {"archive": SESSION / "archive", "out": out, "report": False, **changes}
    RunningReplay(BOOK, BacktestOptions(**settings)).run(lambda _: None)
    return out


# Stopped runs


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "method", "calls"),
    [
        (ReplayGateway, "answer", (1, 2, 3, 20, 96)),
        (SimulatedExchange, "submit", (1, 3)),
        (SimulatedExchange, "on_row", (1, 2, 9)),
        (SimulatedExchange, "absorb", (1, 30)),
        (SimulatedExchange, "on_time", (1, 2)),
    ],
)
def test_a_run_stopped_anywhere_passes_its_audit(
    owner: type, method: str, calls: tuple[int, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for call in calls:
        with monkeypatch.context() as patched:
            run = RunningReplay(BOOK, BacktestOptions(archive=SESSION / "archive", out=tmp_path / "run", report=False))
            patched.setattr(owner, method, _calling_at(call, run.stop, getattr(owner, method)))
            summary = run.run(lambda _: None)
        assert summary.interrupted == (call != 96)
        assert audit(tmp_path / "run").journal_entries > 0


def _calling_at(call: int, then: Callable[[], None], method: Callable[..., Any]) -> Callable[..., Any]:
    calls = 0

    def wrapped(*args: Any) -> Any:
        nonlocal calls
        calls += 1
        if calls == call:
            then()
        return method(*args)

    return wrapped


# Changed sources


def test_audit_accepts_an_archive_that_grew_but_not_one_that_shrank(tmp_path: Path) -> None:
    place = archive(tmp_path / "archive", bars=[bar(minute=minute, close=100 + minute % 7) for minute in range(200)])
    rules = replace(BOOK, instruments=(replace(BOOK.instruments[0], id=BTC),))
    RunningReplay(rules, BacktestOptions(archive=place, out=tmp_path / "run", report=False)).run(lambda _: None)
    assert not [one for one in audit(tmp_path / "run").trusted if "changed since" in one]
    assert audit(tmp_path / "run").trusted[0] == f"the data in {place}"
    archive(place, trades=[trade(at=DAY + 201 * NS_PER_MIN)], tweets=[tweet("late", DAY + 202 * NS_PER_MIN)])
    assert audit(tmp_path / "run").ends_early
    shutil.rmtree(place)
    archive(place, bars=[bar(minute=minute, close=100 + minute % 7) for minute in range(199)])
    with pytest.raises(DivergedError, match="the archive has 1 fewer market events than the run read"):
        audit(tmp_path / "run")


@pytest.mark.unaudited
@pytest.mark.parametrize(("has_grown", "found"), [(False, "run.archive"), (True, "run.duplicates_dropped")])
def test_a_summary_cannot_excuse_false_facts_by_claiming_other_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, has_grown: bool, found: str
) -> None:
    forged = {"duplicates_dropped": 7}
    if not has_grown:
        result = RowTally.result
        monkeypatch.setattr(
            "quorum.replay.run.RowTally",
            type("Forged", (RowTally,), {"result": lambda *given: replace(result(*given), archive=())}),
        )
    monkeypatch.setattr("quorum.replay.run.run_facts", lambda *parts: run_facts(*parts) | forged)
    place = archive(tmp_path / "archive", bars=[bar(minute=minute, close=100 + minute % 7) for minute in range(20)])
    rules = replace(BOOK, instruments=(replace(BOOK.instruments[0], id=BTC),))
    RunningReplay(rules, BacktestOptions(archive=place, out=tmp_path / "run", report=False)).run(lambda _: None)
    if has_grown:
        archive(place, trades=[trade(at=DAY + 21 * NS_PER_MIN)])
    with pytest.raises(DivergedError, match=f"`{found}` does not match"):
        audit(tmp_path / "run")
    assert "run.duplicates_dropped" in " ".join(audit(tmp_path / "run", archive_changed=True).trusted)


@pytest.mark.slow
def test_audit_passes_after_the_run_that_supplied_verdicts_is_replaced(tmp_path: Path) -> None:
    first = run_of(tmp_path / "first")
    second = tmp_path / "second"
    run_of(second, verdicts=first)
    assert len(audit(second).trusted) == 2
    run_of(first, end_ns=_end_of(first) - 60 * NS_PER_MIN)
    assert audit(second).derived_events == DERIVED
    run_of(second, verdicts=second)
    assert audit(second).derived_events == DERIVED


def _end_of(run: Path) -> int:
    return decode((run / "log" / f"{JOURNAL}.jsonl").read_bytes().splitlines()[-1]).observed_at


class TestHostedModels:
    """The audit compares their verdicts with the cassette, and trusts them without one."""

    @pytest.mark.slow
    def test_audit_checks_verdicts_against_the_cassette_if_it_exists(self, tmp_path: Path) -> None:
        bars(tmp_path / "archive", 120)
        with stub_model() as stub:
            replay(book(stub), tmp_path, "run")
        assert not [one for one in audit(tmp_path / "run").trusted if " of model " in one]
        _replace_in(tmp_path / "run", b'"risk_note":"There', b'"risk_note":"No. There')
        with pytest.raises(DivergedError, match=r"journal\.jsonl differs"):
            audit(tmp_path / "run")
        shutil.rmtree(tmp_path / "cassette")
        listed = [one for one in audit(tmp_path / "run").trusted if " of model " in one]
        assert len(listed) == 2
        assert all("cassette is gone" in one for one in listed)

    @pytest.mark.slow
    def test_audit_lists_models_with_over_budget_answers_as_trusted(self, tmp_path: Path) -> None:
        bars(tmp_path / "archive", 300)
        with stub_model() as stub:
            replay(book(stub, budget=BudgetSettings(per_run_usd=Decimal("0.02"))), tmp_path, "poor")
            assert [one for one in audit(tmp_path / "poor").trusted if " of model " in one]
            replay(book(stub), tmp_path, "rich")
        assert not [one for one in audit(tmp_path / "rich").trusted if " of model " in one]
        assert [one for one in audit(tmp_path / "poor").trusted if " of model " in one]


def _replace_in(run: Path, old: bytes, new: bytes) -> None:
    """Change the first answer of a hosted model, and recompute the checksums."""
    path = run / "log" / f"{JOURNAL}.jsonl"
    lines = path.read_bytes().splitlines(keepends=True)
    place = next(i for i, line in enumerate(lines) if b'"model":"one"' in line and old in line)
    lines[place] = lines[place].replace(old, new)
    path.write_bytes(b"".join(lines))
    seal(run)


# Forged runs


class KindExchange(SimulatedExchange):
    """A venue without fees."""

    def on_row(self, frame: Frame, row: int) -> list[Event]:
        """Fill like the real exchange, without fees."""
        events = super().on_row(frame, row)
        return [replace(event, fee=ZERO) if isinstance(event, OrderFilled) else event for event in events]


class BullishVoter:
    """A voter that always buys."""

    def answer(self, *_: object) -> Answer:
        """Buy."""
        return computed(Opinion(action="BUY", confidence=1.0, reasoning="Up."))


@pytest.mark.slow
@pytest.mark.unaudited
@pytest.mark.parametrize(
    "forged",
    [
        {"backtest.SimulatedExchange": KindExchange},
        {"run.offline_voters": lambda rules: dict.fromkeys(rules.models, BullishVoter())},
    ],
    ids=["a venue without fees", "a voter that was never asked"],
)
def test_audit_rejects_a_consistent_run_with_invented_answers(
    forged: dict[str, object], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    honest = msgspec.json.decode((run_of(tmp_path) / "summary.json").read_bytes())
    with monkeypatch.context() as patched:
        for name, part in forged.items():
            patched.setattr(f"quorum.replay.{name}", part)
        invented = msgspec.json.decode((run_of(tmp_path) / "summary.json").read_bytes())
    assert invented["end_equity"] != honest["end_equity"]
    with pytest.raises(DivergedError, match=r"journal\.jsonl differs at journal record"):
        audit(tmp_path)


# Live sessions


def live_run(root: Path) -> Path:
    """Write the golden session like a live one from `quorum books export`, with market data in its journal."""
    run = Path(shutil.copytree(SESSION, root / "live", ignore=shutil.ignore_patterns("archive")))
    entries = {entry.seq: entry for entry in map(decode, (run / "log" / f"{JOURNAL}.jsonl").read_bytes().splitlines())}
    seqs = (seq for seq in range(1, 10**6) if seq not in entries)
    for frame in open_archive(SESSION / "archive", BOOK).frames():
        for row in range(len(frame)):
            seq = next(seqs)
            entries[seq] = frame.event(row, BOOK.name, seq)
    (run / "log" / f"{JOURNAL}.jsonl").write_bytes(b"".join(encode(entries[seq]) + b"\n" for seq in sorted(entries)))
    seal(run)
    return run


@pytest.mark.slow
def test_fills_of_an_own_executor_are_not_called_simulated(tmp_path: Path) -> None:
    run = live_run(tmp_path)
    (run / "summary.json").unlink(missing_ok=True)
    assert "were simulated" in origin_of_fills(RunDir(run))
    path = run / "log" / f"{JOURNAL}.jsonl"
    path.write_bytes(path.read_bytes().replace(b'"OrderAccepted","id":"', b'"OrderAccepted","id":"mine/'))
    assert "were reported by your own executor" in origin_of_fills(RunDir(run))


@pytest.mark.slow
def test_audit_of_a_live_session_trusts_fills_and_rejects_journal_tampering(tmp_path: Path) -> None:
    run = live_run(tmp_path)
    audited = audit(run)
    assert (audited.journal_entries, audited.market_events, audited.derived_events) == (
        LINES["journal"] + 228,
        0,
        DERIVED,
    )
    assert "were simulated, as the book has no real account" in " ".join(audited.trusted)
    assert audit(run, SESSION / "archive") == audited
    path = run / "log" / f"{JOURNAL}.jsonl"
    content = path.read_bytes()
    for old, new, error in (
        (b'"price":"', b'"price":"1', r"portfolio\.jsonl differs at journal record \d+: .*PositionChanged"),
        (b'"type":"BarClosed"', b'"type":"BarOpened"', r"journal\.jsonl:\d+: "),
        (b'"confidence":0', b'"confidence":7', r"journal\.jsonl:\d+: VerdictGiven\.confidence"),
        (b'"seq":9,', b'"seq":10,', "journal record 10 follows 8"),
    ):
        path.write_bytes(content.replace(old, new, 1))
        seal(run)
        with pytest.raises((ArchiveError, DivergedError), match=error):
            audit(run)


def test_audit_accepts_alerts_raised_outside_the_agents(tmp_path: Path) -> None:
    run = live_run(tmp_path)
    path = run / "log" / "alerts.jsonl"
    reports = [replace(full(AlertRaised), seq=0), full(ProcessingFailed)]
    path.write_bytes(encode_lines(reports) + path.read_bytes())
    seal(run)
    assert audit(run).trusted[1] == "2 alerts that were not raised by the session's agents"
    path.write_bytes(path.read_bytes() + encode(full(AlertRaised)) + b"\n")
    seal(run)
    with pytest.raises(DivergedError, match=r"alerts\.jsonl"):
        audit(run)


def test_audit_counts_lost_events_although_an_entry_has_their_number_and_time(tmp_path: Path) -> None:
    run = live_run(tmp_path)
    path = run / "log" / "orders.jsonl"
    orders = [*map(decode, path.read_bytes().splitlines())]
    lost = replace(orders[0], observed_at=1)
    coinciding = replace(orders[-1], id="other")
    for events, error in (
        ([lost, coinciding, *orders], rf"^the journal lacks .* 2 in orders.jsonl.* {DERIVED} other events"),
        (orders[1:], rf"^the log lacks .* 1 in orders.jsonl.* {DERIVED - 1} other events"),
        ([coinciding, *orders], "^orders.jsonl differs"),
        (orders[::-1], "^orders.jsonl differs"),
    ):
        path.write_bytes(encode_lines(events))
        seal(run)
        with pytest.raises(DivergedError, match=error):
            audit(run)


def test_a_replay_cannot_pass_for_a_live_session(tmp_path: Path) -> None:
    run = run_of(tmp_path)
    path = run / "log" / f"{JOURNAL}.jsonl"
    first = next(open_archive(SESSION / "archive", BOOK).frames()).event(0, BOOK.name, 2)
    lines = path.read_bytes().splitlines(keepends=True)
    path.write_bytes(b"".join([lines[0], encode(first) + b"\n", *lines[1:]]))
    (run / "summary.json").unlink()
    (run / "replay.json").unlink()
    seal(run)
    with pytest.raises(DivergedError, match="follows 2; if the missing entries are market data from an archive"):
        audit(run)


def test_audit_rejects_a_run_without_its_summary(tmp_path: Path) -> None:
    run = run_of(tmp_path)
    (run / "summary.json").unlink()
    with pytest.raises(DivergedError, match=r"summary\.json: missing, so trades\.csv.* cannot be verified"):
        audit(run)


def test_audit_rejects_an_unknown_file_in_the_log(tmp_path: Path) -> None:
    run = run_of(tmp_path)
    (run / "log" / "control.jsonl").write_text("{}\n")
    with pytest.raises(DivergedError, match=r"control\.jsonl: not part of a run's log"):
        audit(run)
