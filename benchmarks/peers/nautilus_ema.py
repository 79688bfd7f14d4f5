"""The EMA-cross book in NautilusTrader's backtest engine, with a strategy written in Python.

The setup follows its documentation for one instrument with only bars, and uses its data wrangler and compiled averages.
Logging and analysis are off. A market order placed on a bar is filled at that bar's close.
"""

from collections.abc import Callable
from decimal import Decimal
from pathlib import Path

import nautilus_trader
from nautilus_trader.backtest.config import BacktestEngineConfig
from nautilus_trader.backtest.engine import BacktestEngine
from nautilus_trader.config import LoggingConfig, StrategyConfig
from nautilus_trader.indicators import ExponentialMovingAverage
from nautilus_trader.model.currencies import BTC, USDT
from nautilus_trader.model.data import Bar, BarType
from nautilus_trader.model.enums import AccountType, OmsType, OrderSide
from nautilus_trader.model.identifiers import InstrumentId, Symbol, Venue
from nautilus_trader.model.instruments import CryptoPerpetual
from nautilus_trader.model.objects import Money, Price, Quantity
from nautilus_trader.persistence.wranglers import BarDataWrangler
from nautilus_trader.trading.strategy import Strategy
from peer import (
    QUANTITY,
    STARTING_CASH,
    TAKER_FEE,
    Stopwatch,
    parse_workload,
    peak_rss_mb,
    read_bars,
    seed_averages,
    write_report,
)

VENUE = Venue("SIM")


class EmaCrossConfig(StrategyConfig, frozen=True):
    """The bars to trade and the periods of the two averages."""

    bar_type: BarType
    fast: int
    slow: int


class EmaCross(Strategy):
    """Long while the fast average is above the slow one, short while it is below."""

    def __init__(self, config: EmaCrossConfig) -> None:
        super().__init__(config)
        self.fast = ExponentialMovingAverage(config.fast)
        self.slow = ExponentialMovingAverage(config.slow)
        self.first_closes: list[float] = []
        self.is_warm = False
        self.side: OrderSide | None = None

    def on_start(self) -> None:
        """Have the engine update the averages before each bar reaches the strategy."""
        self.register_indicator_for_bars(self.config.bar_type, self.fast)
        self.register_indicator_for_bars(self.config.bar_type, self.slow)
        self.subscribe_bars(self.config.bar_type)

    def on_bar(self, bar: Bar) -> None:
        """Flip the position when the averages cross."""
        if not self.is_warm:
            self.first_closes.append(bar.close.as_double())
            self.is_warm = seed_averages(self.first_closes, self.fast, self.slow)
            if not self.is_warm:
                return
        fast, slow = self.fast.value, self.slow.value
        if fast > slow and self.side is not OrderSide.BUY:
            self._enter(OrderSide.BUY, bar)
        elif fast < slow and self.side is not OrderSide.SELL:
            self._enter(OrderSide.SELL, bar)

    def _enter(self, side: OrderSide, bar: Bar) -> None:
        orders = 1 if self.side is None else 2  # one closes, one opens
        self.side = side
        for _ in range(orders):
            self.submit_order(self.order_factory.market(bar.bar_type.instrument_id, side, Quantity(QUANTITY, 3)))


def _instrument() -> CryptoPerpetual:
    return CryptoPerpetual(
        instrument_id=InstrumentId(Symbol("BTCUSDT"), VENUE),
        raw_symbol=Symbol("BTCUSDT"),
        base_currency=BTC,
        quote_currency=USDT,
        settlement_currency=USDT,
        is_inverse=False,
        price_precision=2,
        size_precision=3,
        price_increment=Price(0.01, 2),
        size_increment=Quantity(0.001, 3),
        margin_init=Decimal("0.05"),
        margin_maint=Decimal("0.025"),
        maker_fee=Decimal(0),
        taker_fee=Decimal(str(TAKER_FEE)),
        ts_event=0,
        ts_init=0,
    )


def _stop_recording_trades(engine: BacktestEngine) -> None:
    """Disable work that this benchmark does not need and that no setting turns off.

    `run_analysis=False` skips the final analysis, but the analyser still concatenates pandas series of all past trades
    whenever a trade closes. That takes about a quarter of the time in a run with many orders.
    """
    engine.portfolio.analyzer.record_trade = lambda *_: None


def _main() -> None:
    bars, fast, slow, out_json = parse_workload("NautilusTrader")
    run_strategy(bars, out_json, lambda bar_type: EmaCross(EmaCrossConfig(bar_type=bar_type, fast=fast, slow=slow)))


def run_strategy(market: Path, out_json: Path, strategy: Callable[[BarType], Strategy]) -> None:
    """Trade a strategy on the bars in a file, and write the report."""
    instrument = _instrument()
    bar_type = BarType.from_str(f"{instrument.id}-1-MINUTE-LAST-EXTERNAL")
    engine = BacktestEngine(BacktestEngineConfig(logging=LoggingConfig(bypass_logging=True), run_analysis=False))
    engine.add_venue(
        venue=VENUE,
        oms_type=OmsType.NETTING,
        account_type=AccountType.MARGIN,
        base_currency=USDT,
        starting_balances=[Money(STARTING_CASH, USDT)],
    )
    engine.add_instrument(instrument)
    watch = Stopwatch()
    frame = read_bars(market).to_pandas()
    frame.index = frame.pop("ts_ns").astype("datetime64[ns, UTC]")
    bars = BarDataWrangler(bar_type, instrument).process(frame)
    last_close = bars[-1].close
    del frame
    engine.add_data(bars)
    load = watch.lap()
    _stop_recording_trades(engine)
    engine.add_strategy(strategy(bar_type))
    engine.run()
    run = watch.lap()
    cash = engine.portfolio.account(VENUE).balance_total(USDT).as_double()
    open_positions = engine.cache.positions_open()
    write_report(
        out_json,
        engine="NautilusTrader",
        version=nautilus_trader.__version__,
        fills_at="close of the deciding bar",
        bars=len(bars),
        orders=engine.cache.orders_closed_count(),
        load=load,
        run=run,
        final_equity=cash + sum(p.unrealized_pnl(last_close).as_double() for p in open_positions),
        peak_rss_mb=peak_rss_mb(),
    )
    engine.dispose()


if __name__ == "__main__":
    _main()
