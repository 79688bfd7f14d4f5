name: up
archive: ../archive
instruments: [{id: BTC/USD@synthetic, tick_size: 0.01}]
strategy: {rule: up.py, with: {sure: 0.6}, stop_atr: 10}
