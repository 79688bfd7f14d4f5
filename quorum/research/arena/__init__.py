"""The arena: models, prompts and agents on the same data, beside baselines. It runs as an experiment."""
