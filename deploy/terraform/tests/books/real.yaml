name: real
currency: USDT
instruments: [{id: BTC/USDT@binance, shortable: false}]
accounts:
  binance: {exchange: binance, max_order_notional: 100, max_position_notional: 100, max_orders_per_day: 10, max_daily_loss: 10}
