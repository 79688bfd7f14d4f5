"""Each planted effect shows in its own step of the gap, and all other steps are exactly zero."""

import json
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from quorum.agents import valuation
from quorum.replay.run import RunningReplay
from quorum.replay.settings import BacktestOptions
from quorum.research.gap import host
from quorum.research.gap.chain import Gap, split_gap
from quorum.research.gap.page import remarks, rows
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.control import (
    BookChangeRequested,
    BookPaused,
    BookResumed,
    BookRetirementRequested,
    HistoryGiven,
    KillSwitchPulled,
    PastBar,
    TradeConfirmed,
)
from quorum.schemas.events.decisions import ConfirmationRequested
from quorum.schemas.events.execution import FundingPaid, OrderAnswer, OrderFilled, OrderRequested
from quorum.schemas.events.market import BarClosed, FundingSettled
from quorum.schemas.events.targets import Leg, Target, TargetsStated
from quorum.schemas.events.verdicts import FailReason, VerdictFailed, VerdictGiven
from quorum.strategies.library import library
from quorum.user_code.code import read_code
from tests.support.cli.commands import quorum, refusal
from tests.support.integration.session import ARCHIVE, sample_events
from tests.support.pinned import pinned
from tests.support.research.gap.planted import Planted, Played, command

BTC = "BTC/USD@synthetic"
ETH = "ETH/USD@synthetic"


def book_with(**changes: Any) -> Book:
    settings = {
        "name": "btc",
        "instruments": [{"id": BTC}],
        "features": {"ema_fast": 3, "ema_slow": 8},
        "strategy": {"mode": "advisory", "stop_atr": 2.0, "take_profit_atr": 4.0},
        "risk": {"max_order_delay_s": 600},
    }
    return parse_book(pinned(settings | changes))


VOTING = {
    "models": {"m": {"kind": "trend"}},
    "analysts": {"models": ["m"], "every_min": 5, "deadline_s": 100},
    "consensus": {"agree": 1},
    "strategy": {"mode": "override"},
}
RULE = book_with()
VOTE = book_with(**VOTING)
PERPETUAL = book_with(instruments=[{"id": BTC, "kind": "perpetual"}])
EVENTS = list(sample_events(RULE, 240))


def minute(n: float) -> int:
    return EVENTS[0].observed_at + int(n * NS_PER_MIN)


def midway(kind: type[Event], change: Callable[[Any], Event | None]) -> Callable[[Event], Any]:
    return lambda event: (
        change(event) if type(event) is kind and minute(40) < event.observed_at < minute(140) else event
    )


def late(seconds: int) -> Callable[[Event], Event]:
    return lambda event: replace(event, observed_at=event.observed_at + seconds * NS_PER_S)


def failing(reason: FailReason) -> Callable[[VerdictGiven], Event]:
    kept = "id", "key", "occurred_at", "observed_at", "cause", "question", "instrument", "model"
    return lambda verdict: VerdictFailed(reason=reason, **{name: getattr(verdict, name) for name in kept})


def off_lot(order: OrderRequested) -> Event:
    return replace(order, quantity=order.quantity + Decimal("1E-9")) if order.role == "entry" else order


def as_real(event: Event) -> Event:
    """Return a report with the venue's own id."""
    return replace(event, id=f"venue/{event.id}") if isinstance(event, OrderAnswer) else event


def changed(**changes: Any) -> list[Event]:
    return [command(BookChangeRequested, minute(60.5), settings=settings_of(book_with(**changes)))]


def gap_of(
    out: Path, book: Book, planted: Planted, archive: Path | None = ARCHIVE, events: list[Event] = EVENTS
) -> Gap:
    """Play a session and split its gap. Everything must add up."""
    played = Played(out, book, events, planted)
    gap = split_gap(out, archive)
    assert gap.backtest + sum(part.amount for part in gap.parts.values()) == gap.live == played.profit
    for step in (step for part in gap.parts.values() for step in part.steps):
        assert sum(order.amount for order in step.orders) == step.amount
    *shown, live = (row.amount for row in rows(gap) if not row.is_detail)
    assert sum(shown) == live
    return gap


def causes(gap: Gap) -> list[str]:
    return [f"{name}/{step.name}" for name, part in gap.parts.items() for step in part.steps if step.orders]


PAUSE = [command(BookPaused, minute(150.5)), command(BookResumed, minute(200.5))]
END = [command(KillSwitchPulled, minute(100.5)), command(BookRetirementRequested, minute(110.5))]
AT: dict[str, Any] = {"id": "outside", "key": BTC, "occurred_at": minute(90.5), "observed_at": minute(90.5)}
ALONE = {
    "missing bars": ("data/data", RULE, Planted(arriving=midway(BarClosed, lambda _: None))),
    "a pause": ("decisions/commands", RULE, Planted(extra=PAUSE)),
    "other settings": ("decisions/commands", RULE, Planted(extra=changed(features={"ema_fast": 5, "ema_slow": 9}))),
    "a deposit": ("decisions/commands", RULE, Planted(extra=changed(cash=300_000))),
    "retirement": ("decisions/commands", RULE, Planted(extra=END)),
    "failed verdicts": ("decisions/verdicts", VOTE, Planted(arriving=midway(VerdictGiven, failing("unavailable")))),
    "late bars": ("latency/input_delays", RULE, Planted(arriving=midway(BarClosed, late(70)))),
    "a late clock": ("latency/input_delays", VOTE, Planted(clock_lag_ns=70 * NS_PER_S)),
    "late verdicts": ("latency/verdict_delays", VOTE, Planted(arriving=midway(VerdictGiven, late(70)))),
    "late targets": ("latency/verdict_delays", RULE, Planted(arriving=midway(TargetsStated, late(30)))),
    "timeouts": ("latency/verdict_delays", VOTE, Planted(arriving=midway(VerdictGiven, failing("timeout")))),
    "lost verdicts": ("latency/verdict_delays", VOTE, Planted(arriving=midway(VerdictGiven, lambda _: None))),
    "late orders": ("latency/order_delays", RULE, Planted(leaving=midway(OrderRequested, late(70)))),
    "late reports": ("latency/order_delays", RULE, Planted(arriving=midway(OrderFilled, late(200)))),
    "a slow venue": ("latency/order_delays", RULE, Planted(venue={"latency_ms": 70_000})),
    "a fast venue": ("latency/order_delays", book_with(venue={"latency_ms": 10_000}), Planted(venue={"latency_ms": 0})),
    "higher fees": ("fees/fee_rates", RULE, Planted(venue={"taker_bps": 25.0})),
    "funding": ("fees/funding", PERPETUAL, Planted(extra=[FundingPaid(**AT, amount=Decimal(50))])),
    "rejections": ("fills/rejections", RULE, Planted(leaving=midway(OrderRequested, off_lot))),
    "worse fills": ("fills/prices", RULE, Planted(venue={"slippage_bps": 8.0})),
    "worse fills at a real venue": ("fills/prices", VOTE, Planted(venue={"slippage_bps": 8.0}, arriving=as_real)),
}


@pytest.mark.slow
@pytest.mark.parametrize("effect", ALONE)
@pytest.mark.sample(2)
def test_an_effect_shows_only_in_its_own_step(effect: str, tmp_path: Path) -> None:
    cause, book, planted = ALONE[effect]
    gap = gap_of(tmp_path, book, planted)
    assert causes(gap) == [cause]
    assert gap.parts[cause.partition("/")[0]].amount == gap.gap != 0


@pytest.mark.slow
@pytest.mark.parametrize("book", [RULE, VOTE], ids=["rule", "vote"])
def test_the_backtest_is_that_of_quorum_replay(book: Book, tmp_path: Path) -> None:
    gap = gap_of(tmp_path / "live", book, Planted())
    assert not causes(gap)
    run = RunningReplay(book, BacktestOptions(archive=ARCHIVE, out=tmp_path / "run", end_ns=gap.end, report=False))
    run.run(lambda _: None)
    assert run.engine
    assert valuation.equity(run.engine.desk) - book.cash == gap.backtest != 0
    assert "not an exported live session" in refusal("compare", tmp_path / "run")


@pytest.mark.slow
def test_all_effects_together_leave_nothing_for_the_last_step(tmp_path: Path) -> None:
    missing = midway(BarClosed, lambda bar: bar if bar.occurred_at // NS_PER_MIN % 3 else None)
    venue = {"latency_ms": 70_000, "taker_bps": 25.0, "slippage_bps": 8.0}
    run = tmp_path / "live"
    page = tmp_path / "gap.html"
    gap = gap_of(run, RULE, Planted(PAUSE, venue, missing))
    assert causes(gap) == ["data/data", "decisions/commands", "latency/order_delays", "fees/fee_rates", "fills/prices"]
    notional = sum(fill.price * fill.quantity for fill in RunDir(run).events("journal", OrderFilled))
    assert float(gap.parts["fees"].amount / notional) == pytest.approx(-15e-4, rel=0.1)

    printed = json.loads(quorum("compare", run, "--archive", ARCHIVE, "--json", "--html", page).out)
    assert sum(Decimal(part["amount"]) for part in printed["parts"].values()) == gap.gap
    assert "Fill prices: " in page.read_text()
    lines = [" ".join(line.split()) for line in quorum("compare", run).out.splitlines()]
    assert "data \N{EN DASH} not measured" in lines
    assert any(line.startswith("fee rates \N{MINUS SIGN}417.94 28, from 2024-01-01") for line in lines)
    assert "funding 0.00" not in lines


@pytest.mark.slow
def test_partial_fills_count_as_fills_and_are_not_split_further(tmp_path: Path) -> None:
    gap = gap_of(tmp_path, RULE, Planted(venue={"max_volume_pct": 0.1}))
    assert causes(gap) == ["fills/prices", "fills/reports"]
    assert any("not split further" in caveat for caveat in gap.caveats)


@pytest.mark.slow
def test_warm_up_and_funding_rates_belong_to_the_backtest(tmp_path: Path) -> None:
    bars = tuple(PastBar(high=x.high, low=x.low, close=x.close) for x in EVENTS[:60] if isinstance(x, BarClosed))
    history = command(HistoryGiven, minute(0), instrument=BTC, interval_ns=NS_PER_MIN, bars=bars[::-1])
    cases: list[list[Event]] = [[], [history], [FundingSettled(**AT, rate=0.001)]]
    gaps = [gap_of(tmp_path / str(n), PERPETUAL, Planted(extra), None) for n, extra in enumerate(cases)]
    assert not any(map(causes, gaps))
    assert len({gap.backtest for gap in gaps}) == 3


@pytest.mark.slow
def test_an_added_instrument_is_a_decision_in_frames_of_any_size(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    both = [{"id": ETH}, {"id": BTC}]
    events = list(sample_events(book_with(instruments=both[::-1]), 200))
    gap = gap_of(tmp_path, RULE, Planted(changed(instruments=both)), events=events)
    assert causes(gap) == ["decisions/commands"]
    assert ETH in {order.instrument for order in gap.parts["decisions"].steps[0].orders}
    monkeypatch.setattr(host, "FRAME_ROWS", 1)
    assert split_gap(tmp_path, ARCHIVE) == gap


@pytest.mark.slow
def test_confirmations_reach_trades_that_have_other_ids(tmp_path: Path) -> None:
    confirm = midway(ConfirmationRequested, lambda x: command(TradeConfirmed, x.observed_at + 9, confirmation=x.id))
    book = book_with(**VOTING, risk={"confirm_above_notional": 1})
    assert causes(gap_of(tmp_path, book, Planted(leaving=confirm, clock_lag_ns=5))) == ["decisions/commands"]


@pytest.mark.slow
def test_a_paid_model_is_never_asked_and_what_is_unknown_is_stated(tmp_path: Path) -> None:
    model = {"kind": "openai", "model_id": "gpt-4o-mini"}
    book = book_with(**VOTING | {"models": {"m": model}})
    same = gap_of(tmp_path / "same", book, Planted(clock_lag_ns=NS_PER_S))
    assert same.backtest == same.live != 0
    assert "model" not in " ".join(same.caveats)
    borrowed, unanswered, *_ = gap_of(tmp_path / "other", book, ALONE["missing bars"][2]).caveats
    assert "answer to a different prompt" in borrowed
    assert "have no answer" in unanswered


@pytest.mark.slow
def test_code_in_the_folder_runs_only_if_the_user_names_it(tmp_path: Path) -> None:
    file = tmp_path / "own.py"
    run = tmp_path / "live"
    file.write_text(next(iter(library().values())).source + "\n# changed\n")
    Played(run, replace(RULE, strategy=replace(RULE.strategy, rule=read_code(file))), EVENTS, Planted())
    assert "is not trusted" in refusal("compare", run)
    assert "Live made the same as its backtest." in quorum("compare", run, "--code", file).out


def test_another_programs_targets_are_reused(tmp_path: Path) -> None:
    long = TargetsStated(**AT, targets=(Target(instrument=BTC, legs=(Leg(size=1.0),)),), bar_end=minute(90))
    book = book_with(strategy={"mode": "advisory", "rule": "external"}, features={})
    gap = gap_of(tmp_path, book, Planted([long], venue={"taker_bps": 25.0}))
    assert causes(gap) == ["fees/fee_rates"]
    assert any("cannot react" in caveat for caveat in gap.caveats)


def test_a_session_that_cannot_be_repeated_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as other_release:
        other_release.setattr("quorum.agents.step.is_goal_current", lambda *_: False)
        Played(tmp_path, RULE, EVENTS, Planted())
    assert "does not repeat the session's orders" in quorum("compare", tmp_path).err
    (tmp_path / "log" / "orders.jsonl").write_bytes(b"\n")
    assert "does not match log/SHA256SUMS" in quorum("compare", tmp_path).err


def test_the_orders_that_a_pause_prevented_are_counted_under_commands(tmp_path: Path) -> None:
    calm = tmp_path / "calm"
    paused = tmp_path / "paused"
    Played(calm, RULE, EVENTS, Planted())
    gap = gap_of(paused, RULE, Planted(extra=[command(BookPaused, minute(60.5))]))
    many, few = (len({x.order for x in RunDir(run).events("journal", OrderFilled)}) for run in (calm, paused))
    assert f"{many} orders and the session {few}: \N{MINUS SIGN}{many - few} from commands" in next(remarks(gap))
    assert f"`quorum compare {paused}` alone" in refusal("compare", paused, calm)
