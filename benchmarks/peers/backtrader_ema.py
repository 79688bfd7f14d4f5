"""The EMA-cross book in backtrader, set up as its documentation advises for speed.

Data is preloaded, lines are computed ahead (`runonce`) and the standard observers are off. The averages are plain
Python, as its own indicator starts from a simple average. A market order placed on a bar is filled at the next
bar's open.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

import backtrader as bt
import pyarrow as pa
from peer import (
    QUANTITY,
    STARTING_CASH,
    TAKER_FEE,
    Lap,
    Stopwatch,
    parse_workload,
    peak_rss_mb,
    read_bars,
    write_report,
)

DAY_NS = 86_400_000_000_000
EPOCH_DAY = 719_163.0  # 1970-01-01 as a backtrader day number; 0001-01-01 is day 1


class TableFeed(bt.feed.DataBase):
    """Feeds bars from a table in memory; backtrader's pandas feed would take 80 microseconds per bar."""

    params = (("table", None), ("timeframe", bt.TimeFrame.Minutes))

    rows: Iterator[tuple[float, ...]]

    def start(self) -> None:
        """Begin at the first bar."""
        super().start()
        table: pa.Table = self.p.table
        days = table["ts_ns"].to_numpy() / DAY_NS + EPOCH_DAY
        prices = (table[name].to_pylist() for name in ("open", "high", "low", "close", "volume"))
        self.rows = zip(days.tolist(), *prices, strict=True)

    def _load(self) -> bool:
        row = next(self.rows, None)
        if row is None:
            return False
        lines = self.lines
        lines.datetime[0], lines.open[0], lines.high[0], lines.low[0], lines.close[0], lines.volume[0] = row
        return True


class EmaCross(bt.Strategy):
    """Long while the fast average is above the slow one, short while it is below."""

    params = (("fast", 0), ("slow", 0), ("watch", None))

    load: Lap

    def start(self) -> None:
        """Record when loading has finished, because backtrader preloads the bars as part of its run."""
        self.load = self.p.watch.lap()
        self.close = self.data.close
        self.alpha_fast = 2.0 / (self.p.fast + 1.0)
        self.alpha_slow = 2.0 / (self.p.slow + 1.0)
        self.fast_bars, self.warm_up = self.p.fast, self.p.slow
        self.bars = 0
        self.fast = self.slow = 0.0
        self.is_long: bool | None = None

    def next(self) -> None:
        """Flip the position when the averages cross."""
        close = self.close[0]
        self.bars += 1
        self.fast += (close - self.fast) * (self.alpha_fast if self.bars > self.fast_bars else 1.0 / self.bars)
        self.slow += (close - self.slow) * (self.alpha_slow if self.bars > self.warm_up else 1.0 / self.bars)
        if self.bars < self.warm_up:
            return
        if self.fast > self.slow and self.is_long is not True:
            self._enter(self.buy)
            self.is_long = True
        elif self.fast < self.slow and self.is_long is not False:
            self._enter(self.sell)
            self.is_long = False

    def _enter(self, trade: Callable[..., object]) -> None:
        if self.is_long is not None:
            trade(size=QUANTITY)  # closes; the next one opens
        trade(size=QUANTITY)


def _main() -> None:
    bars, fast, slow, out_json = parse_workload("backtrader")
    run_strategy(bars, out_json, EmaCross, fast=fast, slow=slow)


def run_strategy(market: Path, out_json: Path, kind: type[bt.Strategy], **settings: int) -> None:
    """Trade a strategy on the bars in a file, and write the report. The strategy sets `load` from its `watch`."""
    cerebro = bt.Cerebro(stdstats=False)
    cerebro.broker.setcash(STARTING_CASH)
    cerebro.broker.setcommission(commission=TAKER_FEE)
    watch = Stopwatch()
    cerebro.adddata(TableFeed(table=read_bars(market)))
    cerebro.addstrategy(kind, watch=watch, **settings)
    (strategy,) = cerebro.run()
    run = watch.lap()
    write_report(
        out_json,
        engine="backtrader",
        version=bt.__version__,
        fills_at="open of the next bar",
        bars=len(strategy),
        orders=sum(order.status == order.Completed for order in cerebro.broker.orders),
        load=strategy.load,
        run=run,
        final_equity=cerebro.broker.getvalue(),
        peak_rss_mb=peak_rss_mb(),
    )


if __name__ == "__main__":
    _main()
