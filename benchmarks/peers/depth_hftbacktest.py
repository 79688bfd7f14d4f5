"""Fill the orders of `benchmarks.depth` in hftbacktest, which reads the recording with its own converter.

Each order has a backtest of its own: 2.4.4 stops with an error after a trade has filled exactly the rest of an order.
"""

import json
import sys
from pathlib import Path

import hftbacktest as hft
from hftbacktest.data.utils.binancefutures import convert

data, file, results = convert(sys.argv[1], buffer_size=1_000_000), Path(sys.argv[2]), []
for at, until, side, quantity, limit in json.loads(file.read_text()):
    asset = hft.BacktestAsset().data([data]).linear_asset(1.0).tick_size(0.1).lot_size(0.001)
    asset = asset.constant_order_latency(0, 0).risk_adverse_queue_model().partial_fill_exchange()
    venue = hft.HashMapMarketDepthBacktest([asset.trading_value_fee_model(0, 0)])
    venue.elapse(1)
    venue.elapse(at - venue.current_timestamp)
    submit = venue.submit_buy_order if side == "buy" else venue.submit_sell_order
    submit(0, 1, limit, quantity, hft.GTC, hft.LIMIT if limit else hft.MARKET, False)  # noqa: FBT003
    error, order = venue.elapse(until - at), venue.orders(0).get(1)
    filled = round(quantity - order.leaves_qty, 3)
    if error and filled < quantity:
        sys.exit(f"hftbacktest stopped with error {error} on the order of {at}")
    last = round(order.exec_price, 1), round(order.exec_qty, 3), int(order.exch_timestamp)
    results.append((filled, *last) if filled else ())
    venue.close()
file.write_text(json.dumps(results))
