"""Luck or skill: how much of a backtest is left once the market and the number of trials are accounted for."""
