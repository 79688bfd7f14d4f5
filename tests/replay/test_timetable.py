"""A portfolio of several markets is called once per period, whichever markets come and go."""

from __future__ import annotations

import json
from itertools import groupby
from random import Random
from typing import Any

import pytest

from quorum.agents.common.frame import Frame
from quorum.replay.backtest import Backtest, Data
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.actions import ActionTaken
from tests.agents.builders import T0, at, bar
from tests.replay.memorylog import MemoryLog
from tests.replay.test_universe import DAILY, DAYS, PLAIN, member
from tests.strategies.portfolios import portfolio_file
from tests.strategies.rules import rule_book

EAST, MID, WEST, PAIR = "EAST/USD@x", "MID/USD@x", "WEST/USD@x", "EUR/USD@x"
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
    delistings = [ActionTaken(id=key, key=key, occurred_at=ns, observed_at=ns, action="delisting") for ns, key in ends]
    if pair_from is not None:
        instruments.append({"id": PAIR, "traded": False})
        priced = priced | {PAIR: range(pair_from, len(DAYS))}
    rule = portfolio_file("return {each: 0.05 for each in day.symbols}", terms=f"every={every!r}")
    book, log = rule_book(rule, instruments, **DAILY, calendars=hours), MemoryLog()
    rows = sorted((day, CLOSES[name], name) for name, days in priced.items() for day in WEEKDAYS if day in days)
    bars = [
        bar(1440 * (day + 1), 10, key=name, interval_s=86_400, occurred_at=ns, observed_at=ns, volume=1e6)
        for day, hour, name in rows
        for ns in [at(1440 * day + 60 * hour)]
    ]
    frame = Frame.of_events(bars, tuple(each.id for each in book.instruments))
    Backtest(book, Data([frame], delistings if ending == "delisted" else ()), sink=log, runtime=PLAIN).complete()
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
