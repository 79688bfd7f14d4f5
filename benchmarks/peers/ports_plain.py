"""Strategies without an engine that installs here, calculated with TA-Lib and plain loops. Nothing comes from Quorum.

Orders fill as docs/fills.md says, so these check our code, and not the assumptions on that page.
"""

from copy import deepcopy
from dataclasses import dataclass, field
from io import BytesIO
from itertools import pairwise
from typing import NamedTuple

import pandas as pd
import talib
from ports_common import CASH, QUANTITY, crypto, daily, published


class Order(NamedTuple):
    """An order of the kind `market`, `limit` or `stop`, which may bring a stop loss along."""

    kind: str
    size: float
    level: float = 0.0
    stop: float = 0.0
    budget: float = 0.0
    """What a purchase of whole shares may cost at most, or 0 for no limit."""

    def is_reached(self, price):
        """Return whether it trades at a price. A resting limit needs more than a touch."""
        beyond = self.size * (price - round(self.level, 8))
        return {"market": True, "limit": beyond < 0, "stop": beyond >= 0, "target": beyond <= 0}[self.kind]


@dataclass
class Account:
    """A position with its average price, its stop and take-profit (0 for none), and the other working orders."""

    cash: float = CASH
    held: float = 0.0
    average: float = 0.0
    stop: float = 0.0
    target: float = 0.0
    orders: list = field(default_factory=list)

    def move(self, price, end):
        """Yield the size and price of each fill while the market moves from one price to another."""
        while True:
            exits = [Order(kind, -self.held, getattr(self, kind)) for kind in ("stop", "target") if self.held]
            reached = [x for x in self.orders + [x for x in exits if x.level] if x.is_reached(end)]
            if not reached:
                return
            prices = {x: price if x.is_reached(price) else round(x.level, 8) for x in reached}
            order = min(reached, key=lambda x: abs(prices[x] - price))
            price = prices[order]
            size = min(order.size, order.budget // price) if order.budget else order.size
            if size * self.held >= 0:
                self.average = (self.average * self.held + price * size) / (self.held + size)
            self.cash -= size * price
            self.held += size
            self.stop = order.stop or self.stop
            # The end of the position ends all orders, and a stop entry ends the one on the other side.
            self.orders = [x for x in self.orders if x != order and self.held and order.kind != "stop"]
            yield size, price


def run(symbol, bars, decide, **columns):
    """Walk each bar on the worse of its two paths, and then call `decide` with the bar and the account."""
    account, fills = Account(), []
    for bar in bars.assign(**columns).dropna().itertuples():
        outcomes = []
        for first, second in ((bar.low, bar.high), (bar.high, bar.low)):
            trial, legs = deepcopy(account), pairwise((bar.open, bar.open, first, second, bar.close))
            outcomes.append((trial, [(bar.Index, symbol, *fill) for leg in legs for fill in trial.move(*leg)]))
        account, traded = min(outcomes, key=lambda x: x[0].cash + x[0].held * bar.close)
        fills += traded
        decide(bar, account)
    return {symbol: bars}, fills


def ema_margin():
    """Lean's MovingAverageCrossAlgorithm, which buys whole shares for all its equity, here without a loan."""

    def decide(bar, account):
        if account.held and bar.fast < bar.slow:
            account.orders = [Order("market", -account.held)]
        elif not account.held and bar.fast > 1.00015 * bar.slow:
            account.orders = [Order("market", account.cash // bar.close, budget=account.cash)]

    bars = daily("spy")
    return run("SPY", bars, decide, fast=talib.EMA(bars.close, 15), slow=talib.EMA(bars.close, 30))


def dca():
    def decide(bar, account):
        if account.held:
            account.target = 1.015 * account.average
        elif bar.rsi < 30:
            safety = [Order("limit", size, share * bar.close) for size, share in ((1, 0.98), (2, 0.96), (4, 0.94))]
            account.orders, account.target = [Order("market", 1, stop=0.85 * bar.close), *safety], 1.015 * bar.close

    bars = crypto("btcusd", "1h")
    return run("BTC", bars, decide, rsi=talib.RSI(bars.close, 14))


def grid():
    lines = [0.0]

    def decide(bar, account):
        if not account.held and bar.close > lines[0]:
            lines[:] = [share * bar.close for share in (1, 0.98, 0.96, 0.94, 0.92)]
        parts = int(account.held / 2)
        account.orders = [Order("limit", -2, x) for x in lines[:parts]]
        account.orders += [Order("limit", 2, x) for x in lines[parts + 1 :]]

    return run("SPY", daily("spy"), decide)


def turtle():
    def decide(bar, account):
        if not account.held:
            account.orders = [Order("stop", 2 * s, x, x - 2 * s * bar.n) for s, x in ((1, bar.up20), (-1, bar.down20))]
            return
        units = abs(account.held) / 2
        side, channel = (1, bar.down10) if account.held > 0 else (-1, bar.up10)
        newest = account.average + side * (units - 1) * bar.n / 4
        account.stop = side * max(side * channel, side * newest - 2 * bar.n)
        account.orders = [Order("stop", 2 * side, newest + side * bar.n / 2)] if units < 4 else []

    bars = daily("spy")
    columns = {f"up{days}": bars.high.rolling(days).max() for days in (10, 20)}
    columns |= {f"down{days}": bars.low.rolling(days).min() for days in (10, 20)}
    return run("SPY", bars, decide, n=talib.ATR(bars.high, bars.low, bars.close, 20), **columns)


def opening_range():
    """On bitcoin during New York's sessions, because the data has only six days of a stock's minutes."""

    def decide(bar, account):
        if f"{bar.Index:%R}" == "09:55":
            account.orders = [Order("stop", QUANTITY, bar.up, bar.down), Order("stop", -QUANTITY, bar.down, bar.up)]
        elif f"{bar.Index:%R}" == "15:50":
            account.orders = [Order("market", -account.held)] if account.held else []

    bars = crypto("btcusd", "5min", "2018-06-30").tz_convert("America/New_York").between_time("09:30", "15:55")
    bars = bars[bars.index.tz_localize(None).normalize().isin(daily("spy").index)]
    days = bars.groupby(bars.index.date)
    return run("BTC", bars, decide, up=days.high.cummax(), down=days.low.cummin())


def funding_carry():
    """On a month of Binance's funding rates for XRP, from freqtrade's test data. Both legs trade at the mark price."""
    path = "tests/testdata/futures/XRP_USDT_USDT-8h-{}.feather"
    files = (published("freqtrade/freqtrade", path.format(kind), None) for kind in ("mark", "funding_rate"))
    bars, rates = (pd.read_feather(BytesIO(file)).set_index("date").round(8) for file in files)
    rates = rates.open.set_axis(rates.index.floor("h")).rename("funding_rate")  # each is paid as its bar opens
    equity, held, fills = CASH, 0, []
    for bar, following in pairwise(bars.assign(rate=rates, mean=rates.rolling(24).mean()).itertuples()):
        payment = held * bar.close * following.rate  # known only after the decision
        wanted = int(0.45 * equity / bar.close) if bar.mean > 0.00005 else 0
        if following.Index.hour == 0 and abs(wanted - held) * bar.close > equity / 100:
            legs = {"XRP": wanted - held, "XRP-PERP": held - wanted}
            fills += [(following.Index, symbol, size, following.open) for symbol, size in legs.items()]
            held = wanted
        equity += payment  # the legs' gains cancel out
    return (
        {"XRP": bars, "XRP-PERP": bars},
        fills,
        {"funding.txt": rates.to_csv(index_label="time", float_format="%.8f")},
    )
