"""A run reports when and why it stopped trading or never began, and what it owes; metrics end at the stop."""

from decimal import Decimal
from pathlib import Path
from typing import Any

import msgspec
import pytest

from quorum.reports.pages.outputs import finish
from quorum.reports.pages.results import Summary
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.strategy import StrategySettings
from quorum.schemas.book.voting import ConsensusSettings
from quorum.schemas.events.control import BookPaused, BookResumed, KillSwitchPulled
from quorum.schemas.events.decisions import (
    BreakerReset,
    BreakerTripped,
    ConsensusFailed,
    ConsensusReached,
    TradeRejected,
    Vote,
)
from tests.support.replay.fake_run import MODELS, START, FakeRun, book_of

BTC = "BTC/USD@x"
DAYS = 100
TRIPPED = (BreakerTripped, {"rule": "drawdown", "limit": 20.0, "value": 20.5, "until": 0})
PAUSED = (BookPaused, {"operator": "ann", "reason": "lunch"})
KILLED = (KillSwitchPulled, {"operator": "ann", "reason": ""})
RESUMED = (BookResumed, {"operator": "ann"})
REFUSED = (
    TradeRejected,
    {"key": BTC, "instrument": BTC, "proposal": "p", "reason": "too small", "limit": "min_notional"},
)
NONE_APPROVED = "entries were refused and none approved"
Observation = tuple[type[Event], dict[str, Any]]


def hundred_days(root: Path, trades: range, events: dict[int, Observation], **book: Any) -> Summary:
    """Finish a run that buys and sells in turn on the days in `trades`, with `events` at the end of others."""
    run = FakeRun(root, book_of(BTC, **book))
    for day in range(DAYS + 1):
        at = START + day * NS_PER_DAY
        run.price(BTC, at, 100.0 + day % 3)
        if day in trades:
            order = run.order(BTC, at, "sell" if run.held[BTC][0] else "buy", "100")
            run.fill(order, at, str(run.last[BTC]))
        run.mark(at)
        if day in events:
            kind, fields = events[day]
            run.add(kind, at, **fields)
    return finish(run.write(), {})


def test_summary_and_report_explain_a_breaker_that_stays_tripped(tmp_path: Path) -> None:
    summary = hundred_days(tmp_path, range(1, 21), {30: TRIPPED})
    assert summary.stopped is not None
    assert (summary.stopped.at, summary.stopped.idle_days) == ("2017-01-31T00:00:00.000Z", 70.0)
    (caveat,) = summary.caveats
    assert caveat == (
        "The book stopped trading at 2017-01-31 00:00 UTC: the drawdown breaker tripped at 20.50 % (limit 20 %), and"
        " only an operator can reset it. It was idle for the last 70 d of 100 d."
    )
    page = (tmp_path / "report.html").read_text(encoding="utf-8")
    assert f'"remarks":{{"caveats":["{caveat}"]' in page
    assert "then trading stopped</p>" in page


def test_a_stopped_run_is_measured_up_to_the_stop_and_not_annualized(tmp_path: Path) -> None:
    idle = hundred_days(tmp_path / "idle", range(11, 31), {}).metrics
    stopped = hundred_days(tmp_path / "stopped", range(11, 31), {40: TRIPPED}).metrics
    annual = ("cagr_pct", "volatility_pct", "sharpe", "sharpe_standard_error", "sortino", "calmar")
    assert [stopped[name] for name in annual] == [None] * len(annual)
    assert None not in [idle[name] for name in annual]
    assert (stopped["time_in_market_pct"], idle["time_in_market_pct"]) == (25.0, 10.0)
    assert stopped["gross_exposure_pct"] == pytest.approx(float(idle["gross_exposure_pct"] or 0) * 100 / 40, abs=1e-5)
    assert stopped["total_return_pct"] == idle["total_return_pct"]


def test_a_run_that_stops_between_two_marks_is_not_measured_up_to_the_next(tmp_path: Path) -> None:
    run = FakeRun(tmp_path, book_of(BTC, mark_every_min=1440))
    stop = START + 5 * NS_PER_DAY // 4
    for day in range(4):
        at = START + day * NS_PER_DAY
        run.price(BTC, at, 100.0)
        if day == 1:
            run.fill(run.order(BTC, at, "buy", "100"), at, "100")
        run.mark(at)
        if day == 1:
            run.fill(run.order(BTC, stop, "sell", "100"), stop, "90")
            run.add(PAUSED[0], stop, **PAUSED[1])
    summary = finish(run.write(), {})
    share = 10_000 / summary.start_equity
    expected = {"max_drawdown_pct": 10 * share, "max_drawdown_days": 0.25}
    expected |= {"gross_exposure_pct": 20 * share, "turnover": 0.95 * share}
    assert {name: summary.metrics[name] for name in expected} == pytest.approx(expected)
    assert summary.max_drawdown is not None
    assert summary.max_drawdown.trough_at == "2017-01-02T06:00:00.000Z"


@pytest.mark.parametrize(
    ("events", "why"),
    [
        ({30: PAUSED}, "ann (lunch) paused it, and nobody resumed it"),
        ({30: KILLED}, "ann pulled the kill switch, and nobody resumed the book"),
        ({30: KILLED, 31: RESUMED}, None),
        ({30: TRIPPED, 31: (BreakerReset, {"rule": "drawdown", "reason": "operator"})}, None),
        (
            dict.fromkeys((40, 50, 60), REFUSED),
            "since then 3 entries were refused and none approved, because the order is too small (min_notional)",
        ),
        (
            dict.fromkeys((98, 99), REFUSED),
            "since then 2 entries were refused and none approved, because the order is too small (min_notional)",
        ),
        ({40: (TradeRejected, REFUSED[1] | {"reason": "already flat", "limit": ""})}, None),
    ],
)
def test_reports_why_a_book_stopped_trading(events: dict[int, Observation], why: str | None, tmp_path: Path) -> None:
    stopped = hundred_days(tmp_path, range(1, 21), events).stopped
    assert (stopped and stopped.why) == why


def test_a_rejection_in_the_last_days_is_not_a_stop(tmp_path: Path) -> None:
    assert hundred_days(tmp_path, range(1, 97), {98: REFUSED}).stopped is None


def test_a_decision_log_reports_the_same_stop_and_metrics(tmp_path: Path) -> None:
    full = hundred_days(tmp_path, range(1, 21), {30: PAUSED})
    log = tmp_path / "log"
    lines = (log / "journal.jsonl").read_bytes().splitlines(keepends=True)
    for topic, mark in (("control", b'"BookPaused"'), ("fills", b'"Order')):
        (log / f"{topic}.jsonl").write_bytes(b"".join(line for line in lines if mark in line[:30]))
    (log / "journal.jsonl").unlink()
    decisions = finish(tmp_path, {"started_at": START})
    assert decisions.log == "decisions"
    assert (decisions.stopped, decisions.caveats) == (full.stopped, full.caveats)
    assert decisions.metrics == full.metrics


# Runs without a trade


def votes(*cast: str) -> tuple[Vote, ...]:
    """Return one vote per model: an action, `-` for an abstention, a failure, or nothing for a late answer."""
    made = []
    for model, word in zip(MODELS, cast, strict=True):
        action: Any = word if word in ("BUY", "SELL", "HOLD") else "HOLD"
        failure = "" if word in ("BUY", "SELL", "HOLD", "-") else word or "no answer before the vote closed"
        confidence = 0.7 if word in ("BUY", "SELL", "HOLD") else 0.0
        made.append(
            Vote(model=model, action=action, confidence=confidence, verdict="v" if word else "", failure=failure)
        )
    return tuple(made)


def failed(*cast: str) -> Observation:
    return ConsensusFailed, {"instrument": BTC, "question": "q", "reason": "no_quorum", "votes": votes(*cast)}


def reached(action: str) -> Observation:
    agreed = {"action": action, "confidence": 0.7, "agree": 3, "of": 3, "votes": votes(action, action, action)}
    return ConsensusReached, {"instrument": BTC, "question": "q"} | agreed


@pytest.mark.parametrize(
    ("event", "why"),
    [
        (
            failed("-", "-", ""),
            "3 questions ended without a signal because 2 of 3 voters (vader, finance) had no text to read; import",
        ),
        (
            failed("BUY", "timeout", "timeout"),
            "3 questions ended without a signal because 2 of 3 voters (finance, trend) gave no answer (timeout); low",
        ),
        (reached("HOLD"), "3 of 3 questions ended in HOLD; check consensus.min_confidence."),
        (reached("BUY"), "3 votes were BUY or SELL, but the rule agreed with none before it expired;"),
        (
            (TradeRejected, REFUSED[1] | {"limit": "lot_size"}),
            f"3 {NONE_APPROVED}, because the order is too small (lot_size); change cash or instruments.lot_size.",
        ),
        (
            REFUSED,
            f"3 {NONE_APPROVED}, because the order is too small (min_notional); change instruments.min_notional.",
        ),
    ],
)
def test_a_run_without_trades_reports_why_and_what_to_change(event: Observation, why: str, tmp_path: Path) -> None:
    summary = hundred_days(tmp_path, range(0), dict.fromkeys((1, 2, 3), event), strategy=StrategySettings())
    assert len(summary.caveats) == 1
    assert summary.caveats[0].startswith(f"No trade was made: {why}")
    assert "without a trade in" in (tmp_path / "report.html").read_text(encoding="utf-8")


def test_a_lower_quorum_is_not_advised_where_one_vote_is_enough(tmp_path: Path) -> None:
    events = dict.fromkeys((1, 2, 3), failed("timeout", "timeout", "timeout"))
    summary = hundred_days(tmp_path, range(0), events, consensus=ConsensusSettings(agree=1))
    assert summary.caveats[0].endswith("; ask other models.")


def test_reports_too_few_bars_for_the_slow_average(tmp_path: Path) -> None:
    run = FakeRun(tmp_path, book_of(BTC, consensus=ConsensusSettings(agree=1)))
    run.price(BTC, START, 100.0)
    run.price(BTC, START + 10 * 60 * 10**9, 100.0)
    run.mark(START + 3600 * 10**9)
    assert "only 10 bars, but the rule needs 50" in finish(run.write(), {}, report=False).caveats[0]


def test_a_run_that_traded_has_no_caveats(tmp_path: Path) -> None:
    vote = reached("BUY")
    strategy = StrategySettings(stop_atr=2.0, take_profit_atr=4.0)
    vote[1]["stop_price"] = 90.0
    assert hundred_days(tmp_path, range(1, DAYS), dict.fromkeys((1, 2), vote), strategy=strategy).caveats == ()


# Debts


def test_reports_negative_final_equity_first(tmp_path: Path) -> None:
    run = FakeRun(tmp_path, book_of(BTC))
    run.price(BTC, START, 100.0)
    run.fill(run.order(BTC, START, "sell", "1000"), START, "100")
    run.mark(START + NS_PER_DAY // 2)
    run.price(BTC, START + NS_PER_DAY, 400.0)
    run.mark(START + NS_PER_DAY)
    summary = finish(run.write(), {})
    assert summary.caveats[0].startswith("The account owes 200,000.00 USD: its equity ended below zero,")
    page = (tmp_path / "report.html").read_text(encoding="utf-8")
    assert "the account owes 200,000.00 USD</p>" in page
    assert f'"remarks":{{"caveats":["{summary.caveats[0]}"' in page


# Stops


@pytest.mark.parametrize("trigger", [{"trigger_price": Decimal(95)}, {"trigger_distance": Decimal(5)}])
@pytest.mark.parametrize(("side", "filled"), [("buy", "93"), ("sell", "107")])
def test_stop_cost_is_measured_from_the_trigger_to_the_fill(
    trigger: dict[str, Decimal], side: str, filled: str, tmp_path: Path
) -> None:
    run = FakeRun(tmp_path, book_of(BTC))
    run.price(BTC, START, 100.0)
    entry = run.order(BTC, START, side, "10")
    run.fill(entry, START + 1, "100", "4")
    run.fill(entry, START + 2, "101", "6")
    level = {"trigger_price": Decimal(105)} if side == "sell" and "trigger_price" in trigger else trigger
    stop = run.order(BTC, START + 3, "sell" if side == "buy" else "buy", "10", role="stop")
    stop = msgspec.structs.replace(stop, order_type="stop", protects=entry.id, **level)
    run.logs["orders"][-1] = msgspec.json.encode(stop) + b"\n"
    run.fill(stop, START + 4, filled, market="93.5" if side == "buy" else "106.5")
    run.mark(START + NS_PER_DAY)
    metrics = finish(run.write(), {}).metrics
    assert metrics["stop_cost"] == 20.0, "2 beyond the trigger, times 10"
    assert metrics["stop_slippage"] == 5.0, "0.5 beyond the market, times 10"
    assert "1 stop fill cost 20.00 USD against the trigger" in (tmp_path / "report.html").read_text("utf-8")
