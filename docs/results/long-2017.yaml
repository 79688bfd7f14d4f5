# A crossover that is long or flat, in a year in which BTC rose fourteenfold.

name: long-2017
archive: ../../runs/archives/btc2017
instruments:
  - {id: BTC/USD@bitfinex, lot_size: 0.0001, tick_size: 0.1, min_notional: 10, shortable: false}
features: {ema_fast: 240, ema_slow: 1440}
strategy: {mode: advisory, stop_atr: 100.0}
risk: {order_pct: 20.0, max_position_pct: 25.0, max_exposure_pct: 100.0}
venue: {maker_bps: 10.0, taker_bps: 20.0, slippage_bps: 2.0, max_volume_pct: 10.0}
