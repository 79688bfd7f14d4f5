"""A live bar arrives after the clock event of its end, and an archived one before it. A book decides alike on both."""

from collections.abc import Iterable
from operator import attrgetter
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

import msgspec
import pytest
from msgspec.structs import replace

from quorum.agents.ingestion import late_bars
from quorum.books.files import load_book
from quorum.connectors.voters import offline_voters
from quorum.market.bars import grace_ns
from quorum.market.frame import Frame
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.schemas.base import NS_PER_MIN, NS_PER_MS, Event
from quorum.schemas.book.book import Book, settings_of
from quorum.schemas.book.code import Code
from quorum.schemas.book.parse import parse_book, with_values
from quorum.schemas.codec import decode
from quorum.schemas.events.accounting import EquityMarked, OutcomeMeasured
from quorum.schemas.events.decisions import BreakerTripped, ConsensusReached
from quorum.schemas.events.execution import FundingPaid, OrderFilled, OrderRequested
from quorum.schemas.events.market import BarClosed, FundingSettled
from quorum.schemas.events.rollout import CandidateScored
from tests.support.agents.builders import BTC, ETH, at, bar
from tests.support.cli.markets import dates, import_bars, summary_of, write_book
from tests.support.replay.memorylog import MemoryLog
from tests.support.strategies.models import write_model
from tests.support.strategies.portfolios import portfolio_file
from tests.support.strategies.rules import rule_book, rule_file

HOURLY: dict[str, Any] = {
    "features": {"bar_s": 3600, "ema_fast": 2, "ema_slow": 9},
    "venue": {"latency_ms": 0, "max_volume_pct": None},
    "risk": {"max_price_age_s": 7200},
}
FOLLOWS = "1 if bar.close > bar.open else -1"
VOTER = {"models": 1, "analysts": {"every_min": 60}}


def replayed(book: Book, most_delay_ms: int = 0, inputs: Iterable[Event] = ()) -> list[Event]:
    """Return the log. All instruments have the same prices, and delays of their own; a slow clock's are negative."""
    moves = Random(1)
    delays = Random(2)
    price = 100.0
    bars = list[BarClosed]()
    names = tuple(each.id for each in book.instruments)
    for hour in range(1, 240):
        first = price
        price = round(price * (1 + moves.gauss(0, 0.02)), 2)
        for name in names:
            each = bar(60 * hour, price, max(first, price), min(first, price), name, open=first, interval_s=3600)
            delay = round(delays.uniform(0.01, 1) * most_delay_ms) * NS_PER_MS
            bars.append(replace(each, observed_at=each.observed_at + delay))
    data = Data([Frame.of_events(sorted(bars, key=attrgetter("observed_at")), names)], inputs)
    log = MemoryLog()
    list(Backtest(book, data, ReplayGateway(book, RecordedVerdicts(), offline_voters(book)), sink=log))
    return [decode(line) for lines in log.lines.values() for line in lines]


def decisions(book: Book, most_delay_ms: int = 0) -> list[tuple[int, str, str]]:
    """Return the minutes of the fills and the trips."""
    return sorted(
        (each.observed_at // NS_PER_MIN, each.key, each.side if isinstance(each, OrderFilled) else each.rule)
        for each in replayed(book, most_delay_ms)
        if isinstance(each, OrderFilled | BreakerTripped)
    )


@pytest.mark.parametrize(
    ("wants", "changes"),
    [
        ("last or Want(LONG, minutes=180)", {}),
        (FOLLOWS, {"breakers": {"flash_move_pct": 3, "cooldown_min": 60}}),
        (FOLLOWS, {"breakers": {"max_daily_loss_pct": 0.5}}),
        (FOLLOWS, {"risk": {"max_price_age_s": 7200, "hours": {BTC.partition("@")[2]: {"sessions": ["08:00-16:00"]}}}}),
        (FOLLOWS, VOTER | {"strategy": {"mode": "advisory", "bias_ttl_min": 60}}),
        (FOLLOWS, VOTER | {"strategy": {"mode": "consensus", "bias_ttl_min": 240}}),
    ],
    ids=["time limit", "cooldown", "daily loss", "hours", "veto", "consensus"],
)
def test_late_bars_change_no_decision(wants: str, changes: dict[str, Any]) -> None:
    book = rule_book(rule_file(f"return {wants}"), **(HOURLY | changes))
    book = replace(book, models={name: replace(each, kind="trend", latency_ms=0) for name, each in book.models.items()})
    on_time = decisions(book)
    assert len(on_time) > 20
    assert decisions(book, 3000) == on_time


@pytest.mark.parametrize("most_delay_ms", [0, 3000, -900])
@pytest.mark.parametrize("side", [1, -1])
def test_one_leg_of_a_hedge_trips_no_breaker(side: int, most_delay_ms: int) -> None:
    limits = dict.fromkeys(("max_drawdown_pct", "max_daily_loss_pct", "max_rolling_loss_pct"), 0.1)
    book = rule_book(rule_file(f"return {side} if bar.instrument else {-side}"), (BTC, ETH), breakers=limits, **HOURLY)
    assert sorted(what for *_, what in decisions(book, most_delay_ms)) == ["buy", "sell"]


def test_a_model_that_is_held_up_trades_like_the_same_rule(tmp_path: Path) -> None:
    settings = HOURLY | {"breakers": {"flash_move_pct": 3, "cooldown_min": 90}}
    model = load_book(
        write_model(tmp_path, "size * (strength > 50)", "rsi(2)", **settings | {"features": {"bar_s": 3600}})
    )
    code = rule_file("return strength > 50", "strength=rsi(2)")
    assert decisions(model) == decisions(replace(model, strategy=replace(model.strategy, rule=code)))


def test_a_days_loss_counts_although_another_position_has_no_bar() -> None:
    book = rule_book(rule_file("return LONG"), (BTC, ETH), breakers={"max_daily_loss_pct": 0.5}, **HOURLY)
    bars = [bar(60 * hour, 100.0, key=name, interval_s=3600) for hour in (1, 2) for name in (BTC, ETH)]
    bars += [bar(60 * hour, 90.0, interval_s=3600) for hour in (24, 25)]
    run = Backtest(book, Data([Frame.of_events(bars, (BTC, ETH))]))
    list(run)
    assert run.desk.restriction_on(run.desk.instruments[BTC], "stop") == "daily_loss"


@pytest.mark.parametrize("every_min", [60, 1440])
def test_marks_and_outcomes_have_the_bar_that_ends_with_them(every_min: int) -> None:
    settings = HOURLY | VOTER | {"strategy": {"mode": "advisory"}, "mark_every_min": every_min}
    book = rule_book(rule_file("return LONG"), **settings)
    logs = replayed(book), replayed(book, 3000)
    equities = [[each.equity for each in log if isinstance(each, EquityMarked)][:238] for log in logs]
    returns = [[each.return_pct for each in log if isinstance(each, OutcomeMeasured)][:50] for log in logs]
    assert min(len({*equities[0]}), len({*returns[0]})) > 8
    assert (equities[1], returns[1]) == (equities[0], returns[0])


def test_a_breaker_of_a_risk_file_sees_the_bar_that_ends_with_its_check() -> None:
    source = """from quorum import Halt, breaker
@breaker
def bad_day(account):
    return Halt("a bad day", 30) if account.equity < 0.997 * account.day_start else None
"""
    book = rule_book(rule_file("return LONG"), **HOURLY | {"risk": {"code": Code.of("risk.py", source)}})
    on_time = decisions(book)
    assert len(on_time) > 20
    assert any(minute % 1440 == 0 for minute, *_ in on_time)  # a day's last bar counts for that day
    assert decisions(book, 3000) == on_time


@pytest.mark.parametrize("kind", ["spot", "perpetual"])
def test_a_fill_inside_a_late_bar_comes_before_the_payment_at_its_end(kind: str) -> None:
    code = rule_file("return Want(SHORT, stop=bar.close * 1.002)")
    venue = HOURLY["venue"] | ({"borrow_pct": 36.5} if kind == "spot" else {})
    book = rule_book(code, [{"id": BTC, "kind": kind}], **HOURLY | {"venue": venue})
    times = map(at, range(480, 14_000, 480))
    rates = [FundingSettled(id=str(t), key=BTC, occurred_at=t, observed_at=t, rate=0.001) for t in times]
    on_time, late = (
        sum(float(each.amount) for each in replayed(book, delay_ms, rates) if isinstance(each, FundingPaid))
        for delay_ms in (0, 3000)
    )
    assert on_time
    assert late == pytest.approx(on_time, rel=0.03)  # its price is that of the bar before


@pytest.mark.parametrize("most_delay_ms", [0, 3000])
@pytest.mark.parametrize(
    "code",
    [
        rule_file("return 1 if bar.hour % 2 else 0.5"),
        portfolio_file("return {'BTC': 0.1 if 0.2 in day.last.values() else 0.2}"),
    ],
    ids=["ladder", "portfolio"],
)
def test_an_increase_waits_for_the_vote_on_its_bar(code: Code, most_delay_ms: int) -> None:
    log = replayed(rule_book(code, **HOURLY | VOTER | {"strategy": {"mode": "advisory"}}), most_delay_ms)
    vetoed = {x.observed_at // NS_PER_MIN for x in log if isinstance(x, ConsensusReached) and x.action == "SELL"}
    bought = {x.observed_at // NS_PER_MIN for x in log if isinstance(x, OrderRequested) and x.side == "buy"}
    assert min(len(vetoed), len(bought)) > 20
    assert not vetoed & bought


def test_a_future_is_settled_at_its_last_bar() -> None:
    future = {"id": BTC, "kind": "future", "expiry": "2024-01-03T00:00:00Z", "close_before_expiry_min": 30}
    book = rule_book(rule_file("return LONG"), [future], **HOURLY)
    on_time, late = ([x.price for x in replayed(book, ms) if isinstance(x, OrderFilled)] for ms in (0, 3000))
    assert (len(on_time), late) == (2, on_time)


@pytest.mark.parametrize("wants", ["LONG", "bar.close < 110"], ids=["invested", "flat at the end"])
def test_late_bars_change_no_figure(tmp_path: Path, wants: str) -> None:
    def figures(delay_ms: int) -> list[float]:
        (folder := tmp_path / str(delay_ms)).mkdir()
        closes = [100.0 + day % 7 + day / 2 for day in range(60)]
        import_bars(folder, BTC, dates("2024-01-01", 60), closes, f"--delay-ms={delay_ms}")
        summary = summary_of(write_book(folder, [BTC], wants))
        names = ("total_return_pct", "sharpe")
        return [summary[part][name] for part in ("metrics", "buy_and_hold") for name in names]

    on_time = figures(0)
    assert all(on_time)
    assert figures(500) == on_time


def test_an_add_that_no_longer_fits_after_the_other_bars_is_sized_again_at_once() -> None:
    code = rule_file("return 1 if bar.instrument or bar.hour >= 9 else 0.25")
    risk = {"max_exposure_pct": 30, "order_pct": 20}
    book = rule_book(code, (BTC, ETH), **HOURLY | {"risk": HOURLY["risk"] | risk})
    rises = ((hour, name, rise * hour) for hour in range(1, 12) for name, rise in ((BTC, 0), (ETH, 1)))
    bars = [bar(60 * hour, 100.0 + rise, key=name, interval_s=3600) for hour, name, rise in rises]
    run = Backtest(book, Data([Frame.of_events(bars, (BTC, ETH))]))
    list(run)
    assert run.desk.instruments[BTC].position.quantity > 70


def test_a_candidate_is_scored_on_the_bar_that_ends_its_round() -> None:
    book = rule_book(rule_file("return LONG"), **HOURLY | VOTER | {"strategy": {"mode": "advisory"}})
    settings = {
        "models.new": {"kind": "trend"},
        "rollout.candidates": [{"model": "new", "replaces": "m0"}],
        "strategy.bias_ttl_min": 60,
    }
    book = parse_book(with_values(msgspec.json.decode(settings_of(book)), settings))
    on_time, late = ([x.performance for x in replayed(book, ms) if isinstance(x, CandidateScored)] for ms in (0, 3000))
    assert on_time[230].outcomes > 30
    assert late[230].accuracy == pytest.approx(on_time[230].accuracy, abs=0.001)


def test_a_portfolio_trades_although_the_local_clock_is_behind() -> None:
    book = rule_book(portfolio_file("return {'BTC': 0.1 if 0.2 in day.last.values() else 0.2}"), **HOURLY)
    assert len(decisions(book, -900)) == len(decisions(book)) > 200


@pytest.mark.parametrize("gap", [94.0, 106.0])
@pytest.mark.parametrize(
    "wants",
    ["bar.hour >= 4", "bar.hour >= 4 or bar.instrument", "1 if (bar.hour >= 4) == bar.instrument else -1"],
    ids=["two entries", "an entry beside a position", "a hedge reverses"],
)
def test_a_fill_after_a_gap_is_not_valued_at_the_price_before(wants: str, gap: float) -> None:
    limits = dict.fromkeys(("max_drawdown_pct", "max_daily_loss_pct", "max_rolling_loss_pct"), 0.3)
    book = rule_book(rule_file(f"return {wants}"), (BTC, ETH), breakers=limits, **HOURLY)
    after = {BTC: gap, ETH: 100.0 if " or " in wants else gap}
    bars = [bar(60 * n, after[x] if n > 5 else 100.0, key=x, interval_s=3600) for n in range(1, 9) for x in after]
    run = Backtest(book, Data([Frame.of_events(bars, (BTC, ETH))]))
    list(run)
    assert float(run.desk.instruments[BTC].entry_price()) == pytest.approx(gap, abs=0.1)
    assert not run.desk.breakers.restrictions


def test_a_loss_beside_a_silent_position_counts_although_a_fill_comes_before_the_next_bar() -> None:
    code = rule_file("return 1 if bar.hour >= 4 else 0.5")
    book = rule_book(code, (BTC, ETH), breakers={"max_drawdown_pct": 0.5}, **HOURLY)
    bars = [bar(60 * hour, 100.0, key=name, interval_s=3600) for hour in (1, 2) for name in (BTC, ETH)]
    bars += [bar(60 * hour, 80.0 if hour == 5 else 100.0, interval_s=3600) for hour in range(3, 8)]
    run = Backtest(book, Data([Frame.of_events(bars, (BTC, ETH))]))
    list(run)
    assert run.desk.restriction_on(run.desk.instruments[BTC], "stop", "close") == "drawdown"


@pytest.mark.parametrize("step", [1, -1])
def test_a_live_bar_is_not_checked_against_all_that_came_before_it(step: int) -> None:
    names = tuple(f"S{number}/USD@x" for number in range(100))
    book = parse_book({"name": "wide", "instruments": [{"id": name} for name in names], "mark_every_min": 1})
    bars = [
        replace(bar(minute, 100.0, key=name), observed_at=at(minute) + delay_ms * NS_PER_MS)
        for minute in range(1, 5)
        for delay_ms, name in enumerate(names[::step], 1)
    ]
    with patch.object(late_bars, "grace_ns", wraps=grace_ns) as counted:
        Backtest(book, Data([Frame.of_events(bars, names)])).complete()
    assert counted.call_count < 10 * len(bars)
