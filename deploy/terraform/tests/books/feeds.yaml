feeds:
  binance: {kind: exchange, exchange: binance, symbols: [BTC/USDT]}
  posts: {kind: x, keys: {BTC: [bitcoin, btc]}}
