"""All state of the trading core. Each record is written by only one package of `agents`, and may be read by any."""
