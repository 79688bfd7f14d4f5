# yaml-language-server: $schema=../docs/book.schema.json
# A show for the local test venue, which plays a fast market with headlines. Run it: quorum paper examples/live.yaml
name: live
currency: USDT
cash: 100000
instruments:
  - {id: BTC/USDT@testvenue, lot_size: 0.0001, tick_size: 0.01}
  - {id: ETH/USDT@testvenue, lot_size: 0.001, tick_size: 0.01}
mark_every_min: 1
features: {bar_s: 2, ema_fast: 5, ema_slow: 20}
text: {keys: [BTC, ETH], window_min: 1, max_texts: 3}
models:                           # all three work offline
  vader: {kind: vader}
  finance: {kind: finance}
  trend: {kind: trend}
analysts: {models: [vader, finance, trend], every_min: 1, news_cooldown_s: 5, deadline_s: 5}
consensus: {agree: 2}
strategy: {rule: none, bias_ttl_min: 1, hold_exits: true, stop_atr: 10.0, take_profit_atr: 20.0}  # the vote alone decides
risk: {order_pct: 20.0, max_position_pct: 25.0, max_exposure_pct: 50.0, max_orders_per_day: null}
breakers:                         # null is off: this market is wild on purpose
  {max_drawdown_pct: 50, max_daily_loss_pct: null, flash_move_pct: null, max_losing_streak: null, max_rejected_orders_pct: 25}
venue: {maker_bps: 1.0, taker_bps: 2.0, max_volume_pct: 10.0}
