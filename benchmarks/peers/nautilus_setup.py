"""A NautilusTrader backtest with one margin account, without logging and without its analysis of trades."""

from decimal import Decimal

from nautilus_trader import config
from nautilus_trader.backtest.engine import BacktestEngine
from nautilus_trader.model import InstrumentId, Money, Price, Quantity, Venue, currencies, enums
from nautilus_trader.model.instruments import CryptoPerpetual

USD = currencies.USDT
VENUE = Venue("SIM")


def engine(symbols, cash, fee, digits):
    """Return an engine and its instruments, which trade in whole units at prices with so many decimal digits."""
    bars = config.DataEngineConfig(time_bars_build_with_no_updates=False, time_bars_interval_type="right-open")
    quiet = config.LoggingConfig(bypass_logging=True)
    risk = config.RiskEngineConfig(max_order_submit_rate="1000/00:00:01")
    run = BacktestEngine(
        config.BacktestEngineConfig(logging=quiet, run_analysis=False, data_engine=bars, risk_engine=risk)
    )
    run.add_venue(VENUE, enums.OmsType.NETTING, enums.AccountType.MARGIN, [Money(cash, USD)], USD)
    run.portfolio.analyzer.record_trade = lambda *_: None  # it would copy all earlier trades at each one

    instruments = []
    for symbol in symbols:
        name = InstrumentId.from_str(f"{symbol}.SIM")
        terms = name, name.symbol, currencies.BTC, USD, USD, False
        steps = digits, 0, Price(10**-digits, digits), Quantity(1, 0)
        fees = dict.fromkeys(("maker_fee", "taker_fee"), Decimal(str(fee)))
        instruments.append(CryptoPerpetual(*terms, *steps, 0, 0, **fees))
        run.add_instrument(instruments[-1])
    return run, instruments


def equity(run, prices):
    """Return the account's value at these prices, by symbol."""
    positions = run.cache.positions_open()
    gain = sum(each.signed_qty * (prices[each.symbol.value] - each.avg_px_open) for each in positions)
    return run.portfolio.account(VENUE).balance_total(USD).as_double() + gain
