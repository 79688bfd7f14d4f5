"""Five strategies of freqtrade's collection, in its backtesting engine and without a connection to an exchange."""

from pathlib import Path
from tempfile import TemporaryDirectory

from freqtrade.enums import RunMode
from freqtrade.optimize.backtesting import Backtesting
from freqtrade.resolvers import ExchangeResolver
from ports_common import CASH, QUANTITY, crypto, published

PAIR, TICK, QUARTER = "ETH/USDT", 1e-8, "2018-03-31"
MARKET = {"symbol": PAIR, "base": "ETH", "quote": "USDT", "spot": True, "active": True, "type": "spot"}
MARKET["precision"] = {"amount": 1e-4, "price": TICK}
MARKET["limits"] = {name: {"min": None, "max": None} for name in ("amount", "cost", "leverage")}


def engine_for(path, folder):
    """Build an engine that trades a fixed quantity, because it would size an order by the price of its fill."""
    source = published("freqtrade/freqtrade-strategies", f"user_data/strategies/{path}.py")
    (folder / "original.py").write_text(source, "utf-8")
    config = {
        "strategy": Path(path).name,
        "strategy_path": str(folder),
        "user_data_dir": folder,
        "datadir": folder,
        "runmode": RunMode.BACKTEST,
        "dry_run": True,
        "dry_run_wallet": CASH,
        "stake_currency": "USDT",
        "stake_amount": 1,
        "max_open_trades": 1,
        "fee": 0,
        "entry_pricing": {"price_side": "other"},
        "exit_pricing": {"price_side": "other"},
        "pairlists": [{"method": "StaticPairList"}],
        "exchange": {"name": "binance", "pair_whitelist": [PAIR]},
    }
    exchange = ExchangeResolver.load_exchange(config, validate=False)
    exchange._markets = {PAIR: MARKET}
    engine = Backtesting(config, exchange, progress_callback=lambda _: None)
    engine.get_pair_precision = lambda *_: (TICK, exchange.precisionMode)
    engine.strategylist[0].custom_stake_amount = lambda current_rate, **_: (QUANTITY + 1e-6) * current_rate
    return engine


def run(path, length, end="2018-12-31"):
    bars = crypto("ethusd", length, end)
    with TemporaryDirectory() as name:
        engine = engine_for(path, folder := Path(name))
        bars.reset_index(names="date").to_feather(folder / f"ETH_USDT-{engine.timeframe}.feather")
        crypto("btcusd", "15min", end).reset_index(names="date").to_feather(folder / "BTC_USDT-15m.feather")
        engine.backtest_one_strategy(engine.strategylist[0], *engine.load_bt_data())
    trades = list(engine.all_bt_content[Path(path).name]["results"].itertuples())
    fills = [(each.open_date, "ETH", each.amount, each.open_rate) for each in trades]
    closed = [each for each in trades if each.exit_reason != "force_exit"]  # the end of the data is no signal
    return {"ETH": bars}, fills + [(each.close_date, "ETH", -each.amount, each.close_rate) for each in closed]


def bollinger_rsi():
    return run("berlinguyinca/BbandRsi", "1h")


def bollinger_dip():
    return run("berlinguyinca/ClucMay72018", "5min", QUARTER)


def adx_momentum():
    return run("berlinguyinca/ADXMomentum", "1h")


def heikin_ashi_cross():
    return run("Strategy001", "5min", QUARTER)


def market_filter():
    markets, fills = run("InformativeSample", "5min", QUARTER)
    return markets | {"BTC": crypto("btcusd", "5min", QUARTER)}, fills
