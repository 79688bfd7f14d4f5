"""What a backtest or a study leaves on disk: its folder, log, inputs, label, caveats and models' answers."""
