"""Research tools that run many backtests or train models, and the Python API for scripts and notebooks."""
