"""Runs many backtests and chooses among them.

A sweep varies the settings of one book; start at `sweep_runner.py`. A matrix also varies books and periods, and tests
its choice on other days; start at `experiment.py`.
"""
