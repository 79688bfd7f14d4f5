"""Ranks the settings of a sweep quickly, in floats and without events. Only the full engine proves a result.

`screen.py` is the entry. `allow_list.py` says which books are tried, and `market.py` holds the data that they share.
`answers.py` and `one_instrument.py` trade a single instrument, and `targets.py` and `portfolio.py` trade several.

The rules are those of docs/fills.md for market orders, stops and take-profits on bars. Wherever
the outcome would depend on another rule, `NeedsEngineError` hands the book to the full engine.
"""
