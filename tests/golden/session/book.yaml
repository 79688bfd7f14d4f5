# The golden session: four hours of one instrument, every agent at work.
name: golden
archive: archive
instruments:
  - id: BTC/USD@test
    min_notional: 10
    lot_size: 0.0001
    tick_size: 0.01
features: {ema_fast: 3, ema_slow: 8}
models:
  vader: {kind: vader}
  finance: {kind: finance}
  trend: {kind: trend}
analysts: {models: [vader, finance, trend]}
consensus: {agree: 2, fallback: trend}
strategy: {mode: advisory, stop_atr: 1.5, take_profit_atr: 2.0}
risk: {order_pct: 40.0, max_position_pct: 25.0, max_exposure_pct: 100.0, max_order_notional: 9000.0}
breakers: {max_drawdown_pct: 4.0, max_daily_loss_pct: 1.0, max_losing_streak: 3, flash_move_pct: 1.5, cooldown_min: 10}
venue: {latency_ms: 150, max_volume_pct: 10.0}
