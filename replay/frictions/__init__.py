"""Measures how much fees, slippage and other frictions took from a run's return. See docs/results.md."""
