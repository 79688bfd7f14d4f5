name: real
currency: USDT
cash: 1000
strategy: {rule: none}
instruments: [{id: BTC/USDT@binance, shortable: false, min_notional: 10}]
risk: {order_pct: 10.0, max_position_pct: 25.0, max_exposure_pct: 100.0, max_orders_per_day: 100}
breakers: {max_drawdown_pct: 20, max_daily_loss_pct: 5, flash_move_pct: 5, max_losing_streak: 8, max_rejected_orders_pct: 25}
accounts:
  binance: {exchange: binance, max_order_notional: 100, max_position_notional: 100, max_orders_per_day: 10, max_daily_loss: 10}
