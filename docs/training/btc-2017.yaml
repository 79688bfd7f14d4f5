# Asks the questions of 2017 that ../training.md trains on. Its costs are those of the venue that the model will trade
# at, because they decide which moves are worth a BUY or a SELL.

name: learn-2017
archive: ../../runs/archives/btc2017
instruments:
  - {id: BTC/USD@bitfinex, lot_size: 0.0001, tick_size: 0.1, min_notional: 10}
features: {ema_fast: 240, ema_slow: 1440}
text: {keys: [BTC]}
models:
  trend: {kind: trend}
analysts: {models: [trend], every_min: 15}
consensus: {agree: 1}
strategy: {stop_atr: 20.0}
breakers: {max_drawdown_pct: null}
risk: {order_pct: 10.0, max_position_pct: 25.0, max_exposure_pct: 100.0}
venue: {maker_bps: 2.0, taker_bps: 5.0, slippage_bps: 1.0, max_volume_pct: 10.0}
