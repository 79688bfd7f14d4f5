"""The arena: models, prompts and agents on the same data, beside baselines. `research.experiments` runs the backtests."""
