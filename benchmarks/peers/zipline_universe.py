"""The case `tenth` of benchmarks/universe.py in zipline: `python zipline_universe.py FOLDER ingest|run`.

`run` writes FOLDER/zipline.parquet. Zipline stores three decimals and the prices have four, so money counts in dimes.
"""

import os
import sys

folder, step = sys.argv[1:]
os.environ["ZIPLINE_ROOT"] = f"{folder}/zipline"

import pandas as pd  # noqa: E402
from zipline import api, run_algorithm  # noqa: E402
from zipline.data import bundles  # noqa: E402
from zipline.finance import commission, slippage  # noqa: E402

closes = 10 * pd.read_parquet(f"{folder}/closes.parquet").set_index("date")
first, last = closes.index[[0, -1]]


@bundles.register("universe", calendar_name="XNYS", start_session=first, end_session=last)
def ingest(_environ, assets, _minutes, days, adjustments, *_):
    def bars(close):
        both = pd.DataFrame({"open": close.shift().bfill(), "close": close})
        return both.assign(high=both.max(axis=1), low=both.min(axis=1), volume=1e9)

    days.write(enumerate(bars(closes[each]) for each in closes))
    assets.write(pd.DataFrame({"symbol": closes.columns, "start_date": first, "end_date": last, "exchange": "XNYS"}))
    adjustments.write()


class AtTheOpen(slippage.SlippageModel):
    def process_order(self, data, order):
        return data.current(order.asset, "open"), order.amount


def initialize(context):
    context.stocks = [*map(api.sid, range(len(closes.columns)))]
    api.set_slippage(AtTheOpen())
    api.set_commission(commission.NoCommission())
    api.schedule_function(rebalance, api.date_rules.month_end())


def begin(context, data):
    if not context.portfolio.positions:
        rebalance(context, data)


def rebalance(context, data):
    past = data.history(context.stocks, "close", 127, "1d")
    chosen = set((past.iloc[-1] / past.iloc[0]).nlargest(len(context.stocks) // 10).index)
    each, prices = context.portfolio.portfolio_value / len(chosen), past.iloc[-1].to_dict()
    for stock in sorted(chosen.union(context.portfolio.positions)):
        api.order_target(stock, (stock in chosen) * (each // prices[stock]))


if step == "ingest":
    bundles.ingest("universe")
else:
    days = run_algorithm(closes.index[126], last, initialize, 1e10, begin, bundle="universe").transactions
    fills = [(x["dt"].date(), x["sid"].symbol, x["amount"]) for day in days for x in day]
    pd.DataFrame(fills, columns=["date", "symbol", "quantity"]).to_parquet(f"{folder}/zipline.parquet")
    print(len(fills))
