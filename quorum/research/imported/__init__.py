"""Reads the backtests of freqtrade and NautilusTrader, and compares their trades with those of a run."""
