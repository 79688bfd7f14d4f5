"""What must not change a result, over random markets and books, through `import`, `new` and `replay`."""

from datetime import UTC, datetime, timedelta
from itertools import accumulate
from pathlib import Path
from random import Random
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from tests.support.cli.markets import dates
from tests.support.importers.instruments.user import User, bars, sessions

MARKETS = [
    ("ABC", "XNYS", "XYZ"),
    ("7203.T", "XTKS", "^N225"),
    ("ABC.L", "XLON", "XYZ.L"),
    ("600999.SS", "XSHG", "000001.SS"),
    ("ES=F", "CMES", "^GSPC"),
    ("EURUSD=X", "FOREX", "GBPUSD=X"),
    ("ABCUSDT", "", "XYZUSDT"),
    ("ABC.DE", "FOREX", "XYZ.PA"),  # it has bars on its exchange's holidays
]
"""A symbol, the calendar of its bars, and an unrelated symbol in the same currency."""
RULES = [
    "LONG if bar.close > bar.open else FLAT",
    "LONG if bar.weekday == 4 else FLAT",
    "LONG if bar.close < bar.open else SHORT",
]
ZONES = ["America/New_York", "Asia/Tokyo", "Europe/London", "Asia/Kolkata", "Australia/Sydney"]
pytestmark = pytest.mark.parametrize(
    "seed", [*range(len(MARKETS)), *(pytest.param(n, marks=pytest.mark.nightly) for n in range(len(MARKETS), 100))]
)


class Case:
    """A random market and book. Its rule leaves alone whatever costs less than 1, as the unrelated instruments do."""

    def __init__(self, seed: int, folder: Path) -> None:
        self.draw = Random(seed)
        self._folder = folder
        self.symbol, calendar, self.unrelated = MARKETS[seed % len(MARKETS)]
        first = self.draw.choice(dates("2019-01-01", 1500))
        count = self.draw.choice([40, 60, 230])
        self.days = sessions(calendar, first, count) if calendar else dates(first, count)
        moves = (self.draw.lognormvariate(0.003, 0.01 + 0.04 * n / count) for n in range(count - 1))
        self.closes = [round(4 * x) / 4 for x in accumulate(moves, float.__mul__, initial=self.draw.uniform(50, 900))]
        self.volume = self.draw.choice([0, 3_000, 1e8])
        self._rule = f"FLAT if bar.close < 1 else {self.draw.choice(RULES)}"
        self._settings = [
            f"risk.order_pct={self.draw.choice([5, 20])}",
            f"venue.slippage_bps={self.draw.choice([0, 3])}",
        ]

    def files(self, count: int | None = None) -> dict[str, str]:
        return {f"{self.symbol}.csv": bars(self.days[:count], self.closes, self.volume)}

    def run(self, *imports: dict[str, str], options: tuple[str, ...] = (), settings: tuple[str, ...] = ()) -> Any:
        """Replay these imports in a folder of their own."""
        user = User(self._folder / str(len(list(self._folder.iterdir()))))
        for files in imports:
            user.imports(files, *options)
        user.new(self._rule)
        return user.replay(*self._settings, *settings)


def fills(run: dict[str, Any], before: str = "9999") -> list[list[str]]:
    columns = "timestamp", "instrument", "action", "quantity", "price"
    found = [[each[name] for name in columns] for each in run["fills"] if each["timestamp"] < before]
    assert found
    return found


def test_coarser_copies_unrelated_instruments_and_later_bars_change_no_earlier_fill(seed: int, tmp_path: Path) -> None:
    case = Case(seed, tmp_path)
    whole = case.run(case.files())
    early = case.run(case.files(25))
    assert fills(whole, early["end"]) == fills(early, early["end"])

    weeks = {
        (at := datetime.fromisoformat(day)).date() - timedelta(at.weekday()): close
        for day, close in zip(case.days, case.closes, strict=True)
    }
    coarser = {f"{case.symbol}_weekly.csv": bars([*weeks][1:-1], [*weeks.values()][1:-1], 5 * case.volume)}
    wild = [case.draw.uniform(0.5, 0.55) for _ in case.days]
    imports = [case.files(), coarser, {f"{case.unrelated}.csv": bars(case.days, wild, volume=0)}]
    case.draw.shuffle(imports)
    assert fills(case.run(*imports)) == fills(whole)


def test_the_unit_of_money_changes_no_return(seed: int, tmp_path: Path) -> None:
    case = Case(seed, tmp_path)

    def returned(scale: int) -> float:
        files = {f"{case.symbol}.csv": bars(case.days, [scale * each for each in case.closes], case.volume)}
        amounts = f"cash={5_000_000 * scale}", f"instruments.0.min_notional={10 * scale}", f"venue.min_fee={scale}"
        run = case.run(files, options=("--define", f"tick_size={scale / 4}"), settings=amounts)
        assert run["fills"]
        return float(run["end_equity"] / run["start_equity"])

    assert returned(1_000) == pytest.approx(returned(1), abs=1e-8)


def test_the_zone_in_which_intraday_times_are_written_changes_nothing(seed: int, tmp_path: Path) -> None:
    case = Case(seed, tmp_path)
    home, written = map(ZoneInfo, case.draw.sample(ZONES, 2))
    step = case.draw.choice([15, 30])
    by_close = case.draw.randrange(2)
    opens = [datetime.fromisoformat(f"{day} 09:30").replace(tzinfo=home) for day in case.days[:10]]
    times = [at + timedelta(minutes=step * (n + by_close)) for at in opens for n in range(390 // step)]
    closes = [100 + case.draw.randrange(9) / 4 for _ in times]
    name = f"{case.symbol}.csv"
    runs = [case.run({name: bars([at.astimezone(zone) for at in times], closes)}) for zone in (UTC, written)]
    runs.append(case.run({name: bars([at.replace(tzinfo=None) for at in times], closes)}, options=("--tz", home.key)))
    assert fills(runs[0]) == fills(runs[1]) == fills(runs[2])


def test_everything_imported_for_a_traded_instrument_is_used_or_named(seed: int, tmp_path: Path) -> None:
    case = Case(seed, tmp_path)
    user = User(tmp_path)
    user.imports(case.files(25))
    key = user.new().instruments[0].id
    day = case.days[10]
    before = user.replay()
    extras = {
        "funding": f"time,rate\n{day} 08:00Z,0.01\n",
        "actions": f"date,action,value\n{day},dividend,0.5\n",
        "series": f"date,value\n{day},7\n",
        "news": f"time,title,source\n{day} 08:00Z,Profits rise by a third,wire\n",
    }
    for kind in case.draw.sample(sorted(extras), 3):
        user.imports(
            {}, kind, str(user.write("extra.csv", extras[kind])), "--key" if kind == "news" else "--instrument", key
        )
        after = user.replay()
        assert after["end_equity"] != before["end_equity"] or kind in " ".join(after["notes"] + after["caveats"])
        before = after
