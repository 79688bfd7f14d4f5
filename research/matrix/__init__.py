"""Runs a matrix of backtests, chooses among them, and tests the choice on other days. Start at `experiment.py`."""
