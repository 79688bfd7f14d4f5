feeds:
  binance: {kind: exchange, exchange: binance, symbols: [BTC/USDT]}
  posts: {kind: x, keys: {BTC: [bitcoin, btc]}, per_day_usd: 1}
