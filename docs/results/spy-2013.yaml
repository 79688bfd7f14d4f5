# SPY, every trade of two sessions in October 2013; bars are built from the trades. Data: benchmarks/recordings.md

name: spy-2013
archive: ../../runs/archives/spy2013
cash: 100000
periods_per_year: 252
mark_every_min: 5
instruments:
  - {id: SPY/USD@us, lot_size: 1, tick_size: 0.01, min_notional: 0}
features: {bar_s: 60, ema_fast: 10, ema_slow: 50}
models:
  trend: {kind: trend, latency_ms: 200}
analysts:
  models: [trend]
  every_min: 15
  on_news: false
consensus: {agree: 1, min_confidence: 0.2}
strategy: {mode: advisory, stop_atr: 5.0, take_profit_atr: 10.0}
risk: {order_pct: 50.0, max_position_pct: 60.0, max_exposure_pct: 60.0, max_price_age_s: 60}
breakers: {max_drawdown_pct: 5.0, max_daily_loss_pct: 2.0, flash_move_pct: 1.0, cooldown_min: 15}
venue: {maker_bps: 0.2, taker_bps: 0.5, slippage_bps: 0.5, latency_ms: 50, max_volume_pct: 10.0}
