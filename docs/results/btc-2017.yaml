# BTC, one-minute bars of 2017, and that year's tweets. Data: benchmarks/recordings.md

name: btc-2017
archive: ../../runs/archives/btc2017
cash: 100000
instruments:
  - {id: BTC/USD@bitfinex, lot_size: 0.0001, tick_size: 0.1, min_notional: 10}
features: {ema_fast: 240, ema_slow: 1440}
text:
  keys: [BTC]
  max_age_s: 3600
models:
  vader: {kind: vader, latency_ms: 200}
  finance: {kind: finance, latency_ms: 200}
  trend: {kind: trend, latency_ms: 200}
analysts:
  models: [vader, finance, trend]
  every_min: 15
  on_news: true
consensus: {agree: 2, min_confidence: 0.2}
strategy: {mode: advisory, stop_atr: 20.0}
risk: {order_pct: 20.0, max_position_pct: 25.0, max_exposure_pct: 50.0, max_price_age_s: 300}
breakers: {max_drawdown_pct: 20.0, max_daily_loss_pct: 5.0, flash_move_pct: 4.0, cooldown_min: 60}
venue: {maker_bps: 10.0, taker_bps: 20.0, slippage_bps: 2.0, latency_ms: 200, max_volume_pct: 10.0}
