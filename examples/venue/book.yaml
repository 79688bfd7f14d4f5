# A book with an account, for the walk-through in docs/venues.md. It trades only when you ask it to.

name: first
currency: USDT
cash: 10
mark_every_min: 1
instruments:
  - {id: BTC/USDT@sim, lot_size: "0.00001", tick_size: "0.01", min_notional: 5, shortable: false}
strategy: {rule: none}
risk: {manual_trades: true, order_pct: 80, max_position_pct: 90, max_exposure_pct: 100, max_orders_per_day: 20}
breakers: {max_drawdown_pct: 20, max_daily_loss_pct: 5, flash_move_pct: 5, max_losing_streak: 8, max_rejected_orders_pct: 25}
accounts:
  sim:                          # the part after @ in the instrument's id
    exchange: binance
    profile: sim                # keys in QUORUM_VENUE_BINANCE_SIM_*, apart from any real ones
    max_order_notional: 10
    max_position_notional: 10
    max_orders_per_day: 20
    max_daily_loss: 1
