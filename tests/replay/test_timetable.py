"""A portfolio of several markets is called once per period, whichever markets come and go."""

import json
from datetime import UTC, datetime
from itertools import groupby
from pathlib import Path
from random import Random
from typing import Any

import pytest

from quorum.archive.reader.archive import open_archive
from quorum.books.files import load_book
from quorum.market.frame import Frame
from quorum.replay.backtest import Backtest, Data
from quorum.replay.warm_up_events import bar_tables
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, Event
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import TradeProposed
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.weights import WeightsWanted
from tests.support.agents.builders import T0, at, bar
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, summary_of, write_book
from tests.support.replay.currencies import logged
from tests.support.replay.memorylog import MemoryLog
from tests.support.replay.universe import DAILY, DAYS, member
from tests.support.strategies.models import SOURCE
from tests.support.strategies.portfolios import portfolio_file
from tests.support.strategies.rules import rule_book

EAST = "EAST/USD@x"
MID = "MID/USD@x"
WEST = "WEST/USD@x"
PAIR = "EUR/USD@x"
CLOSES = {EAST: 6, MID: 16, WEST: 21, PAIR: 24}
"""Hour of each market's close. Day 0 is a Monday."""
WEEKDAYS = [day for day in range(len(DAYS)) if day % 7 < 5]
PERIODS = {"session": lambda day: day, "week": lambda day: day // 7, "month": lambda day: DAYS[day][:7]}
Calls = list[tuple[int, int, list[str]]]


def calls(every: str, priced: dict[str, range], ending: str = "", pair_from: int | None = None) -> Calls:
    """Return the day, the hour and the instruments of each call. `ending` says why prices end early."""
    instruments: list[dict[str, Any]] = [
        (member(name, 0, days.stop) if ending == "leaves" and days.stop < len(DAYS) else {"id": name})
        | {"calendar": f"c{CLOSES[name]}"}
        for name, days in priced.items()
    ]
    hours = {f"c{hour}": {"sessions": [f"{hour - 5:02}:00-{hour:02}:00"]} for hour in map(CLOSES.__getitem__, priced)}
    ends = sorted((at(1440 * days.stop), name) for name, days in priced.items() if days.stop < len(DAYS))
    delistings = [
        CorporateActionTaken(id=key, key=key, occurred_at=ns, observed_at=ns, action="delisting") for ns, key in ends
    ]
    if pair_from is not None:
        instruments.append({"id": PAIR, "traded": False})
        priced = priced | {PAIR: range(pair_from, len(DAYS))}
    rule = portfolio_file("return {each: 0.05 for each in day.symbols}", terms=f"every={every!r}")
    book = rule_book(rule, instruments, **DAILY, calendars=hours)
    log = MemoryLog()
    rows = sorted((day, CLOSES[name], name) for name, days in priced.items() for day in WEEKDAYS if day in days)
    bars = [
        bar(1440 * (day + 1), 10, key=name, interval_s=86_400, occurred_at=ns, observed_at=ns, volume=1e6)
        for day, hour, name in rows
        for ns in [at(1440 * day + 60 * hour)]
    ]
    frame = Frame.of_events(bars, tuple(each.id for each in book.instruments))
    Backtest(book, Data([frame], delistings if ending == "delisted" else ()), sink=log).complete()
    wanted = (json.loads(line) for line in log.lines["proposals"] if b'"WeightsWanted"' in line)
    return [(*divmod((each["observed_at"] - T0) // NS_PER_MIN // 60, 24), sorted(each["weights"])) for each in wanted]


@pytest.mark.parametrize("every", PERIODS)
@pytest.mark.parametrize("west_from", [3, 39])
def test_an_earlier_exchange_rate_changes_no_call(every: str, west_from: int) -> None:
    priced = {MID: range(3, 60), WEST: range(west_from, 60)}
    found = calls(every, priced, pair_from=0)
    assert found == calls(every, priced)
    assert all((WEST in names) == (24 * day + hour >= 24 * west_from + CLOSES[WEST]) for day, hour, names in found)


@pytest.mark.parametrize("every", PERIODS)
@pytest.mark.parametrize("ending", ["delisted", "leaves"])
@pytest.mark.parametrize("seed", range(6))
def test_each_period_has_one_call_after_its_last_close(every: str, ending: str, seed: int) -> None:
    rng = Random(seed)
    priced = {name: range(rng.choice((0, rng.randrange(25))), rng.randrange(28, 55)) for name in (EAST, MID, WEST)}
    priced[[EAST, EAST, MID][seed % 3]] = range(60)
    found = [each for each in calls(every, priced, ending) if 2 <= each[0] < 56]
    last_days = (max(days) for _, days in groupby(WEEKDAYS, PERIODS[every]))
    assert [day for day, _, _ in found] == [day for day in last_days if 2 <= day < 56]
    for day, hour, names in found:
        listed = [name for name, days in priced.items() if day in days]
        known = [name for name in listed if any(each < day for each in WEEKDAYS if each in priced[name])]
        assert hour >= max(map(CLOSES.__getitem__, known))
        assert set(known) <= set(names) <= set(listed)


# Imported files, in London and New York

LISTED = [{"id": MID, "calendar": "XLON"}, {"id": WEST, "calendar": "XNYS"}]
MONTHS = [f"{year}-{month:02}-01" for year in range(2015, 2021) for month in range(1, 13)]


def when(event: Event) -> str:
    return f"{datetime.fromtimestamp(event.observed_at // NS_PER_S, UTC):%Y-%m-%d %H:%M}"


def rising(folder: Path, times: list[str], *names: str) -> None:
    for name in names or (MID, WEST):
        import_bars(folder, name, times, range(100, 100 + len(times)))


def monthly(folder: Path, days: int, *options: str, reads: str = "close") -> list[WeightsWanted]:
    """Return the calls of a monthly portfolio whose weights show what it has read."""
    book = write_book(folder, [], instruments=LISTED, features={"bar_s": days * 86_400}, risk={"order_pct": None})
    (folder / "rule.py").write_text(
        "from quorum import portfolio\nfrom quorum.indicators import across, close, sma\n"
        f"@portfolio(every='month')\ndef weights(day, seen=across({reads})):\n"
        "    return {each: seen[each] / 1000 for each in seen}\n"
    )
    summary_of(book, *options)
    return logged(folder, "proposals", WeightsWanted)


def test_monthly_bars_skip_no_month(tmp_path: Path) -> None:
    rising(tmp_path, MONTHS)
    found = [(when(each)[:7], each.weights) for each in monthly(tmp_path, 31)]
    assert found == [(day[:7], dict.fromkeys((MID, WEST), (100 + n) / 1000)) for n, day in enumerate(MONTHS)]

    settings: dict[str, Any] = {"features": {"bar_s": 31 * 86_400}, "risk": {"order_pct": 10}}
    summary_of(write_book(tmp_path, [], "bar.month % 2", "peers=across(close)", instruments=LISTED, **settings))
    turns = [(when(each)[:7], each.target) for each in logged(tmp_path, "proposals", TradeProposed) if each.key == MID]
    assert turns == [(day[:7], ("long", "flat")[n % 2]) for n, day in enumerate(MONTHS)]


def test_a_warm_up_has_every_monthly_bar(tmp_path: Path) -> None:
    rising(tmp_path, MONTHS, MID)
    book = load_book(write_book(tmp_path, [MID], features={"bar_s": 31 * 86_400}))
    [bars] = bar_tables(open_archive(tmp_path / "archive", book).frames(), book, book.features.bar_s)
    assert len(bars) == len(MONTHS)


def test_a_month_that_ends_inside_a_weekly_bar_waits_for_every_market(tmp_path: Path) -> None:
    rising(tmp_path, dates("2024-01-08", 10, 7))
    found = [(when(each)[5:], {*each.weights.values()}) for each in monthly(tmp_path, 7)]
    assert found == [("01-12 21:00", {0.1}), ("02-02 21:00", {0.103}), ("03-01 21:00", {0.107})]


@pytest.mark.parametrize("is_delisted", [False, True])
def test_a_market_that_is_closed_on_the_first_day_is_in_the_first_call(tmp_path: Path, *, is_delisted: bool) -> None:
    days = [each for each in dates("2024-03-04", 35, weekdays=True) if each != "2024-03-29"]
    rising(tmp_path, days, WEST)
    rising(tmp_path, days[:17] if is_delisted else [each for each in days if each != "2024-04-01"], MID)
    if is_delisted:
        (tmp_path / "a.csv").write_text("date,action,value\n2024-03-27,delisting,116\n")
        assert not quorum("import", tmp_path / "a.csv", "--instrument", MID, "--into", tmp_path / "archive").code
    [first] = monthly(tmp_path, 1, "--from", "2024-04-01", reads="sma(5)")
    traded = {each.key for each in logged(tmp_path, "proposals", TradeProposed)}
    assert traded == set(first.weights) == ({WEST} if is_delisted else {MID, WEST})


def test_a_closed_market_delays_no_decision_on_hourly_bars(tmp_path: Path) -> None:
    days = dates("2024-03-04", 3)
    rising(tmp_path, [f"{day}T{hour:02}:00Z" for day in days for hour in range(8, 17)], MID)
    rising(tmp_path, [f"{day}T{hour}:30Z" for day in days for hour in range(14, 21)], WEST)
    wants = "LONG if bar.volume and 9 <= bar.hour < 12 else FLAT"
    summary_of(write_book(tmp_path, [], wants, "peers=across(close)", instruments=LISTED, features={"bar_s": 3600}))
    found = [when(each) for each in logged(tmp_path, "proposals", TradeProposed)]
    assert found == [f"{day} {time}" for day in days for time in ("10:00", "13:00")]


@pytest.mark.parametrize("is_model", [False, True])
@pytest.mark.parametrize(("silent_days", "bought_on"), [(4, 44), (10, 41), (20, 40)])
def test_an_instrument_that_ended_before_the_start_has_no_rank(
    tmp_path: Path, silent_days: int, bought_on: int, *, is_model: bool
) -> None:
    """Its end is journaled after the targets of that moment, so the rule learns of it with the next bar."""
    days = dates("2024-01-01", 47)
    import_bars(tmp_path, MID, days[: 40 - silent_days], [900] * 40)
    rising(tmp_path, days, WEST)
    book = write_book(tmp_path, [MID, WEST], "LONG if place == 1 else FLAT", "place=rank(close)")
    if is_model:
        (tmp_path / "rule.py").write_text(SOURCE.format(feature="rank(close)", answer="size * (strength == 1)"))
        (tmp_path / "level.txt").write_text("0")
    summary_of(book, "--from", days[40])
    [fill] = logged(tmp_path, "journal", OrderFilled)
    proposed = next(each for each in logged(tmp_path, "proposals", TradeProposed) if each.key == WEST)
    assert (fill.key, when(proposed)[:10]) == (WEST, days[bought_on])


def test_a_monthly_bar_ends_with_its_month(tmp_path: Path) -> None:
    rising(tmp_path, MONTHS[:12], WEST)
    wants = "LONG if bar.days_to_next_session > 1 else FLAT"
    features = {"bar_s": 31 * 86_400}
    summary_of(write_book(tmp_path, [], wants, instruments=LISTED[1:], features=features, risk={"order_pct": 10}))
    turns = [when(each)[5:7] for each in logged(tmp_path, "proposals", TradeProposed)]
    assert turns == ["01", "03", "05", "06", "07", "08", "10", "11", "12"]
