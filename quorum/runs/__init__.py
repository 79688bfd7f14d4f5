"""What a backtest or a study leaves on disk: its folder, log, inputs and label, and the answers of its models."""
