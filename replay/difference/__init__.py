"""Compares two runs event by event, and repeats a run with changes; see `rerun.py`."""
