"""Runs many backtests and chooses among them.

A sweep varies the settings of a book; a matrix also varies books and periods. `plan.py` describes either, and
`sweep_runner.py` runs it. `experiment.py` ranks the combinations, and tests the choice on other days.
"""
