# yaml-language-server: $schema=../../../docs/book.schema.json
# The book of `make demo-kafka`. Its bars last a second, so that the story takes less than a minute.
name: ferries
currency: USD
cash: 100000
instruments:
  - {id: QLMR/USD@demo, lot_size: 1, tick_size: 0.01, shortable: false}
features: {bar_s: 1, ema_fast: 2, ema_slow: 3, atr: 3}
text: {keys: [QLMR]}
models:                               # all three work offline
  vader: {kind: vader}
  finance: {kind: finance}
  trend: {kind: trend}
analysts: {models: [vader, finance, trend], every_min: 1, news_cooldown_s: 3, deadline_s: 3}
consensus: {agree: 2}
strategy: {rule: none, stop_atr: 20}  # the vote alone decides
risk: {order_pct: 100, max_position_pct: 10, max_exposure_pct: 50, max_orders_per_day: 20}
breakers:
  {flash_move_pct: 5, max_drawdown_pct: 20, max_daily_loss_pct: 10, max_losing_streak: 5, max_rejected_orders_pct: 25}
