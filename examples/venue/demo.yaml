# A book at a testnet, or at `quorum venue simulate bybit`. It trades only when you ask it to. See docs/venues.md.
#
# For another venue, replace "bybit" here and in the names of the keys, which `quorum venue simulate` prints, and:
#   okx          also set QUORUM_VENUE_OKX_TESTNET_PASSWORD; the test venue takes any
#   hyperliquid  replace USDT with USDC
#   alpaca       use `currency: USD` and the instrument {id: SPY@alpaca, lot_size: 1, tick_size: "0.01", min_notional: 10}

name: testnet
currency: USDT
cash: 10000
instruments:
  - {id: "BTC/USDT:USDT@bybit", kind: perpetual, margin_mode: isolated, lot_size: "0.001", tick_size: 1, min_notional: 10}
strategy: {rule: none}
risk: {manual_trades: true, order_pct: 8, max_position_pct: 25, max_exposure_pct: 100, max_orders_per_day: 20}
breakers: {max_drawdown_pct: 20, max_daily_loss_pct: 5, flash_move_pct: 5, max_losing_streak: 8, max_rejected_orders_pct: 25}
accounts:
  bybit:
    exchange: bybit
    testnet: true
    max_order_notional: 2000
    max_position_notional: 2000
    max_orders_per_day: 20
    max_daily_loss: 100
