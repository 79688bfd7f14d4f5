# Prices from `quorum venue simulate`. Their key keeps them away from books that trade at the real Binance.

feeds:
  sim:
    kind: exchange
    exchange: binance
    symbols: [BTC/USDT]
    keys: {BTC/USDT: BTC/USDT@sim}
    transport: rest
    poll_s: 1
    urls:
      https://api.binance.com: http://127.0.0.1:8700
      https://fapi.binance.com: http://127.0.0.1:8700
      https://dapi.binance.com: http://127.0.0.1:8700
