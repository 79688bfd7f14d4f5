"""Runs up to 0.5.0, which measured the drawdown only at the points of the equity curve."""

STAND_INS = {"deepest_pct": "drawdown_pct"}
"""By column that `equity.parquet` lacked, the one that comes closest."""
