"""Live against backtest: splits the difference into data, decisions, latency, fees and fills. Start at `chain`."""
