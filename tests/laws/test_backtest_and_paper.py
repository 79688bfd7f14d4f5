"""A backtest and paper trading over the same trades fill alike, wherever the paper book is restarted.

A live book learns of a fill after the price that caused it; see docs/concepts.md#where-the-ways-differ. So no order
here is reached by the price that closes a bar.
"""

from datetime import UTC, datetime, timedelta
from random import Random

import pyarrow as pa
import pytest
from pyarrow import csv

import quorum
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_S
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.topics import JOURNAL, PAPER_FILLS
from quorum.strategies.host.rules import RuleCaller
from tests.support.cli.commands import quorum as command
from tests.support.integration.session import archived_events
from tests.support.laws.drawn import book_of, market_of
from tests.support.streams.transports.embedded.rig import Rig, running
from tests.support.tiers import sized

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
BARS = 70


def write_trades(market, archive):
    """Import trades through each bar. The first closes the bar before at its price, and so reaches no order."""
    rows = []
    for place, (symbol, bars) in enumerate(market.bars.items()):
        price = bars["open"][0].as_py()
        for label, bar in zip(market.labels, bars.slice(0, BARS).to_pylist(), strict=False):
            start = datetime(label.year, label.month, label.day, 15, tzinfo=UTC) if market.is_daily else label
            path = {0: price, 10: bar["low"], 25: bar["high"], 40: bar["close"]}
            for minute, price in path.items():
                time = start + timedelta(minutes=minute, seconds=5 * place)
                rows.append({"time": time, "symbol": symbol, "price": price, "size": bar["volume"]})
    file = archive.with_suffix(".csv")
    csv.write_csv(pa.Table.from_pylist(rows).sort_by("time"), file)
    result = command("import", "ticks", file, "--instrument", "{symbol}@drawn", "--into", archive, "--yes")
    assert result.code == 0, result


def settle(rig):
    """Let the strategy and the paper account answer, which takes no time."""
    for _ in range(2):
        rig.turn()


def wait_until(rig, time):
    """Let time pass, with a turn at each deadline of the book or its paper account."""
    while rig.now < (due := min(rig.host.trading.due, rig.host.trading.desk.due)) < time:
        rig.now = due
        settle(rig)
    rig.now = time


def terms_of(fills):
    return [(fill.key, fill.side, fill.quantity, fill.price, fill.fee) for fill in fills]


def fills_of_both(seed, tmp_path):
    """Return the fills of a drawn book in a backtest, and on paper with three crashes."""
    market = market_of(seed, has_texts=False, has_series=False)
    archive = tmp_path / "archive"
    write_trades(market, archive)
    settings = book_of(market, without=["period", "voters", "execution"])
    quorum.backtest(settings, archive=archive, out=tmp_path / "run", report=False)
    backtest = RunDir(tmp_path / "run")

    ticks = list(archived_events(archive, backtest.book()))
    crashes = Random(seed).sample(ticks, 3)
    with running(backtest.book(), ticks[0].observed_at - NS_PER_S) as rig:
        for tick in ticks:
            wait_until(rig, tick.observed_at)
            rig.send(tick)
            settle(rig)
            for _ in range(2):  # a live book has a clock event every second, at which cancels are answered
                rig.now += NS_PER_S
                rig.turn()
            if tick in crashes:
                rig.restart()
        return terms_of(backtest.events(JOURNAL, OrderFilled)), terms_of(rig.events(OrderFilled, PAPER_FILLS))


@pytest.mark.parametrize("seed", range(sized(4, nightly=100)))
def test_paper_trading_fills_as_the_backtest_does(seed, tmp_path):
    backtest, paper = fills_of_both(seed, tmp_path)
    assert backtest
    assert paper == backtest


def test_a_strategy_that_forgets_its_position_in_a_restart_is_caught(tmp_path, monkeypatch):
    restart = Rig.restart

    def restart_without_memory(rig):
        restart(rig)
        monkeypatch.setattr(RuleCaller, "call", lambda caller, bar, _last: call(caller, bar, 0.0))

    call = RuleCaller.call
    monkeypatch.setattr(Rig, "restart", restart_without_memory)
    backtest, paper = fills_of_both(6, tmp_path)
    assert paper != backtest
