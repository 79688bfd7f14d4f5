# BTC and ETH in one book, one-minute bars of 2018. Data: benchmarks/recordings.md

name: pair-2018
archive: ../../runs/archives/pair2018
cash: 100000
instruments:
  - {id: BTC/USD@bitfinex, lot_size: 0.0001, tick_size: 0.1, min_notional: 10}
  - {id: ETH/USD@bitfinex, lot_size: 0.001, tick_size: 0.01, min_notional: 10}
features: {ema_fast: 240, ema_slow: 1440}
models:
  trend: {kind: trend, latency_ms: 200}
analysts:
  models: [trend]
  every_min: 60
  on_news: false
consensus: {agree: 1, min_confidence: 0.2}
strategy: {mode: advisory, stop_atr: 20.0}
risk: {order_pct: 20.0, max_position_pct: 25.0, max_exposure_pct: 40.0, max_price_age_s: 300}
breakers: {max_drawdown_pct: 30.0, max_daily_loss_pct: 5.0, flash_move_pct: 4.0, cooldown_min: 60}
venue: {maker_bps: 10.0, taker_bps: 20.0, slippage_bps: 2.0, latency_ms: 200, max_volume_pct: 10.0}
