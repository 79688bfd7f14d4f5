"""How a comparison says that its peer is not installed."""

MISSING_PEER = "backtesting.py or TA-Lib is not installed here; `make crosscheck` builds one that has it"
