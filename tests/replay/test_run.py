"""However a run ends, its log is closed with correct checksums, and the audit can rebuild it."""

import csv
import errno
import gc
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path
from typing import Any

import msgspec
import pyarrow.parquet as pq
import pytest

from quorum.agents import step
from quorum.archive.layout import write
from quorum.archive.reader.archive import Archive, open_archive
from quorum.books.files import load_book
from quorum.display.formats import parse_iso
from quorum.replay.audit.run import audit
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions, Sources
from quorum.reports.pages.results import Summary, Unlogged
from quorum.research.experiments.shared_data import SharedData
from quorum.runs.log import FileLog, LogMode
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.errors import ArchiveError, QuorumError, StoppedError
from quorum.schemas.events.accounting import EquityMarked, PositionChanged
from quorum.schemas.events.execution import OrderFilled
from tests.support.error_codes import raises_code
from tests.support.replay.archives import BTC, DAY, bar, book, table

SESSION = Path(__file__).parents[1] / "golden" / "session"
BOOK = load_book(SESSION / "book.yaml")
HOUR = 60 * NS_PER_MIN


def _run(out: Path, log: LogMode = "full", **changes: Any) -> Summary | Unlogged:
    settings = BacktestOptions(archive=SESSION / "archive", out=out, report=False, log=log)
    return RunningReplay(msgspec.structs.replace(BOOK, **changes), settings).run(lambda _: None)


def _failing_at(call: int, error: BaseException, method: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a method so that its `call`-th call raises `error`."""
    calls = 0

    def wrapped(*args: Any) -> Any:
        nonlocal calls
        calls += 1
        if calls == call:
            raise error
        return method(*args)

    return wrapped


def _assert_closed(out: Path) -> None:
    lines = (out / "log" / "SHA256SUMS").read_text().splitlines()
    assert {line[66:] for line in lines} == {path.name for path in (out / "log").glob("*.jsonl")}
    for line in lines:
        assert sha256((out / "log" / line[66:]).read_bytes()).hexdigest() == line[:64]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "method", "call"),
    [
        (ReplayGateway, "answer", 1),
        (ReplayGateway, "answer", 2),
        (ReplayGateway, "answer", 20),
        (SimulatedExchange, "submit", 1),
        (SimulatedExchange, "submit", 3),
        (SimulatedExchange, "on_row", 2),
        (SimulatedExchange, "absorb", 30),
    ],
)
@pytest.mark.parametrize("error", [QuorumError("no"), KeyboardInterrupt(), MemoryError()], ids=repr)
def test_an_error_outside_the_agents_leaves_a_log_that_passes_the_audit(
    owner: type, method: str, call: int, error: BaseException, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patched:
        patched.setattr(owner, method, _failing_at(call, error, getattr(owner, method)))
        with pytest.raises(type(error)):
            _run(tmp_path)
    _assert_closed(tmp_path)
    assert not (tmp_path / "summary.json").exists()
    audit(tmp_path)


def test_a_missing_verdict_ends_the_run_and_leaves_an_auditable_log(tmp_path: Path) -> None:
    with pytest.raises(QuorumError, match="record one, or set on_unrecorded to ask or hold") as raised:
        _run(tmp_path, on_unrecorded="fail")
    assert raised.value.exit_code == 2
    _assert_closed(tmp_path)
    audited = audit(tmp_path)
    assert audited.derived_events > 0


@pytest.mark.parametrize(("method", "call"), [("advance_to", 40), ("pass_price_to_stages", 3)])
def test_a_failed_agent_ends_the_run_with_an_alert(
    method: str, call: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(step, method, _failing_at(call, ZeroDivisionError(), getattr(step, method)))
    with pytest.raises(StoppedError) as raised:
        _run(tmp_path)
    assert raised.value.exit_code == 4
    _assert_closed(tmp_path)
    last = (tmp_path / "log" / "alerts.jsonl").read_bytes().splitlines()[-1]
    assert msgspec.json.decode(last)["type"] == "ProcessingFailed"


def test_audit_reproduces_an_agent_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def book(_desk: object, _holding: object, fill: OrderFilled) -> None:
        raise ZeroDivisionError(fill.id)

    monkeypatch.setattr("quorum.agents.accounts.stage.book", book)
    with pytest.raises(StoppedError, match="desk failed on") as raised:
        _run(tmp_path)
    with pytest.raises(StoppedError) as again:
        audit(tmp_path)
    assert str(again.value) == str(raised.value)


def test_a_full_disk_raises_a_readable_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    full = OSError(errno.ENOSPC, "No space left on device")
    monkeypatch.setattr(FileLog, "journal", _failing_at(40, full, FileLog.journal))
    with raises_code(ArchiveError, "unwritable"):
        _run(tmp_path)


def test_a_full_disk_names_the_log_file_and_leaves_no_summary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def on_a_full_disk(log: FileLog, run_dir: Path) -> None:
        begin(log, run_dir)
        log._files["portfolio"].close()
        log._files["portfolio"] = Path("/dev/full").open("wb", buffering=0)  # noqa: SIM115 - the log closes it

    begin = FileLog.__init__
    monkeypatch.setattr(FileLog, "__init__", on_a_full_disk)
    with pytest.raises(ArchiveError, match=r"log/portfolio\.jsonl: cannot be written: No space left on device"):
        _run(tmp_path)
    assert not (tmp_path / "summary.json").exists()


def test_a_failed_run_restores_the_garbage_collector(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    during: list[bool] = []

    def answer(*_: Any) -> None:
        during.append(gc.isenabled())
        raise QuorumError("no")

    monkeypatch.setattr(ReplayGateway, "answer", answer)
    for enabled in (True, False):
        (gc.enable if enabled else gc.disable)()
        try:
            with pytest.raises(QuorumError):
                _run(tmp_path)
            assert gc.isenabled() is enabled
        finally:
            gc.enable()
    assert during == [False, False]


MONEY = ("start", "end", "days", "start_equity", "end_equity", "open_trades", "metrics", "buy_and_hold", "risk", "run")


def test_a_decision_log_gives_the_same_figures_without_model_statistics(tmp_path: Path) -> None:
    full = _run(tmp_path / "full")
    decisions = _run(tmp_path / "decisions", log="decisions")
    assert isinstance(full, Summary)
    assert isinstance(decisions, Summary)
    for name in MONEY:
        assert getattr(decisions, name) == getattr(full, name), name
    assert full.metrics["trades"]
    assert (decisions.models, decisions.questions, decisions.texts) == (None, None, None)
    assert full.models
    for name in ("equity.parquet", "prices.parquet"):
        assert (tmp_path / "decisions" / name).read_bytes() == (tmp_path / "full" / name).read_bytes()
    decisions_only, full_log = (_trades(tmp_path / mode) for mode in ("decisions", "full"))
    for trade, other in zip(decisions_only, full_log, strict=True):
        assert other.pop("reasoning").startswith(trade.pop("reasoning")), "the votes alone are missing"
        del other["verdict_ids"]
        assert trade.pop("verdict_ids") == ""
        assert trade == other
    _assert_closed(tmp_path / "decisions")


def _trades(run: Path) -> list[dict[str, str]]:
    with (run / "trades.csv").open(newline="") as file:
        return list(csv.DictReader(file))


def test_a_run_without_a_log_reports_only_what_the_engine_knows(tmp_path: Path) -> None:
    full = _run(tmp_path / "full")
    none = _run(tmp_path / "none", log="none")
    assert isinstance(full, Summary)
    assert isinstance(none, Unlogged)
    assert {path.name for path in (tmp_path / "none").iterdir()} == {
        "book.json",
        "replay.json",
        "software.json",
        "summary.json",
    }
    assert (none.end_equity, none.fills, none.orders) == (
        full.end_equity,
        full.metrics["fills"],
        full.metrics["orders"],
    )
    assert none.run == full.run
    summary = msgspec.json.decode((tmp_path / "none" / "summary.json").read_bytes())
    assert summary.keys().isdisjoint({"metrics", "models", "risk", "questions", "open_trades"})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mode", "reason"), [("decisions", "the log contains only decisions"), ("none", "no log was kept")]
)
def test_audit_rejects_a_run_without_a_full_log(mode: LogMode, reason: str, tmp_path: Path) -> None:
    _run(tmp_path)
    _run(tmp_path, log=mode)
    with pytest.raises(ArchiveError, match=f"{reason}, so this run cannot be audited; replay the book with --log full"):
        audit(tmp_path)


@pytest.mark.parametrize("mode", ["decisions", "none"])
def test_a_failed_agent_ends_a_run_without_a_full_log(
    mode: LogMode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(step, "advance_to", _failing_at(40, ZeroDivisionError(), step.advance_to))
    with pytest.raises(StoppedError):
        _run(tmp_path, log=mode)
    assert (tmp_path / "log" / "alerts.jsonl").exists() == (mode == "decisions")


def test_a_run_stopped_before_it_begins_is_partial_and_passes_its_audit(tmp_path: Path) -> None:
    run = RunningReplay(BOOK, BacktestOptions(archive=SESSION / "archive", out=tmp_path))
    run.stop()
    assert run.run(lambda _: None).interrupted
    _assert_closed(tmp_path)
    assert audit(tmp_path).derived_events == 0


@pytest.mark.slow
def test_marking_frequency_does_not_change_returns(tmp_path: Path) -> None:
    found = []
    for every_min in (1, 60, 1440):
        summary = _run(tmp_path / str(every_min), mark_every_min=every_min)
        assert isinstance(summary, Summary)
        held = summary.buy_and_hold["total_return_pct"]
        traded = summary.metrics["total_return_pct"]
        found.append((summary.end, traded, summary.start, held))
    assert found[0] == found[1] == found[2]

    # The figures begin after the warm-up.
    assert found[0][2] == "2024-01-01T00:09:00.000Z"
    frames = [frame for frame in open_archive(SESSION / "archive", BOOK).frames() if len(frame)]
    first = frames[0].values[frames[0].occurred_at == parse_iso(found[0][2]), 3].item()
    last = frames[-1].values[-1, 3]
    assert found[1][3] == pytest.approx((last / first / (1 + BOOK.venue.taker_bps / 1e4) - 1) * 100, abs=1e-6)


@pytest.mark.parametrize("log", ["decisions", "none"])
def test_a_run_without_a_full_log_reports_why_trading_stopped(log: LogMode, tmp_path: Path) -> None:
    strict = msgspec.structs.replace(BOOK.breakers, max_drawdown_pct=0.01)
    full, small = (_run(tmp_path / mode, mode, breakers=strict) for mode in ("full", log))
    assert full.stopped is not None
    assert small.stopped is not None
    assert (small.stopped.at, small.stopped.why) == (full.stopped.at, full.stopped.why)
    assert small.caveats[0].split(". It")[0] == full.caveats[0].split(". It")[0]


def test_an_hourly_book_runs_if_minute_bars_begin_before_hourly_bars(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Archive.frames, "__defaults__", (100,))
    write(tmp_path / "a", "bars", table("bars", [bar(minute=minute) for minute in range(300)]), "minutes")
    hours = [bar(minute=60 * n, interval_ns=HOUR, observed_at=DAY + (n + 1) * HOUR) for n in range(5, 15)]
    write(tmp_path / "a", "bars", table("bars", hours), "hours")
    settings = BacktestOptions(archive=tmp_path / "a", out=tmp_path / "run", report=False)
    features = msgspec.structs.replace(BOOK.features, bar_s=3600)
    hourly = msgspec.structs.replace(BOOK, instruments=book(BTC).instruments, features=features)
    result = RunningReplay(hourly, settings).run(lambda _: None)
    assert result.run["market_events"] == 310


@pytest.mark.slow
def test_a_fill_after_the_last_mark_is_in_the_final_equity(tmp_path: Path) -> None:
    """The last bar closes on a mark, and the report of its fill takes 150 ms."""
    marking = msgspec.structs.replace(BOOK, mark_every_min=1)
    archive = SESSION / "archive"
    modes: tuple[LogMode, ...] = ("full", "none")
    _run(tmp_path / "whole")
    fills = RunDir(tmp_path / "whole").events("journal", OrderFilled)
    for number, fill in enumerate([each for each in fills if each.observed_at % NS_PER_MIN][:5:2]):  # after a close
        out = tmp_path / str(number)
        end_ns = fill.observed_at + 1
        logged, unlogged = (
            RunningReplay(
                marking, BacktestOptions(archive=archive, out=out / log, end_ns=end_ns, report=False, log=log)
            ).run(lambda _: None)
            for log in modes
        )
        *_, last = RunDir(out / "full").events("portfolio", EquityMarked, PositionChanged)
        assert type(last) is PositionChanged
        swept = SharedData(Sources(archive=archive, end_ns=end_ns), marking).outcome(marking, {})
        assert logged.end_equity == swept.end_equity == unlogged.end_equity
        row = pq.read_table(out / "full" / "equity.parquet").to_pylist()[-1]
        profit = row["unrealised_pnl"] + row["realised_pnl"] - row["fees"]
        assert profit == pytest.approx(logged.end_equity - logged.start_equity)


@pytest.mark.parametrize(("minutes", "warns"), [(7, True), (1440, False), (10080, True)])
def test_warns_of_marks_that_miss_midnight(tmp_path: Path, minutes: int, warns: bool) -> None:
    marking = msgspec.structs.replace(BOOK, mark_every_min=minutes)
    run = RunningReplay(marking, BacktestOptions(archive=SESSION / "archive", out=tmp_path))
    assert ("does not divide a day" in str(run.cautions())) == warns


def test_too_few_bars_are_no_reason_to_warn_if_earlier_ones_warm_the_averages(tmp_path: Path) -> None:
    last = open_archive(SESSION / "archive", BOOK).span[1]
    late = BacktestOptions(archive=SESSION / "archive", out=tmp_path, start_ns=last - 300 * 10**9)
    assert BOOK.strategy.rule == "ema_cross"
    assert "ema_slow" not in str(RunningReplay(BOOK, late).cautions())
