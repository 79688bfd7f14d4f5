# BTC/USDT, trades and top of book, perpetual and spot, eleven minutes of 8 August 2024. Data: benchmarks/recordings.md

name: binance-2024
archive: ../../runs/archives/binance2024
currency: USDT
cash: 100000
mark_every_min: 1
instruments:
  - {id: BTC/USDT@binance-perp, lot_size: 0.001, tick_size: 0.1, min_notional: 100}
  - {id: BTC/USDT@binance-spot, lot_size: 0.00001, tick_size: 0.01, min_notional: 5, shortable: false}
features: {bar_s: 1, ema_fast: 20, ema_slow: 60}
models:
  trend: {kind: trend, latency_ms: 200}
analysts:
  models: [trend]
  every_min: 1
  on_news: false
  deadline_s: 5
consensus: {agree: 1}
strategy: {mode: advisory, stop_atr: 10.0, take_profit_atr: 20.0, bias_ttl_min: 2}
risk: {order_pct: 10.0, max_position_pct: 15.0, max_exposure_pct: 30.0, max_price_age_s: 2}
breakers: {max_drawdown_pct: 5.0, max_daily_loss_pct: 2.0, flash_move_pct: 0.5, cooldown_min: 1}
venue: {maker_bps: 2.0, taker_bps: 5.0, slippage_bps: 0.0, latency_ms: 20, max_volume_pct: 10.0}
