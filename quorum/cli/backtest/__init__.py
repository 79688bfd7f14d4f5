"""The commands of the Backtest panel, apart from `new` and `strategy`, which are in `cli.book`."""
