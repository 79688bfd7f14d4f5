"""The portfolios of benchmarks/universe.py in bt: `python ports_universe.py FOLDER CASE`. Writes FOLDER/bt.parquet."""

import sys

import bt
import pandas as pd
from bt import algos

folder, case = sys.argv[1:]
closes = pd.read_parquet(f"{folder}/closes.parquet").set_index("date")
chosen = [algos.SelectAll()]
if case == "tenth":
    chosen, closes = [algos.SetStat(closes.pct_change(126)), algos.SelectN(len(closes.columns) // 10)], closes[126:]
steps = [algos.RunMonthly(run_on_end_of_period=True), *chosen, algos.WeighEqually(), algos.Rebalance()]
test = bt.Backtest(bt.Strategy(case, steps), closes, initial_capital=1e9)
bt.run(test)
changes = test.positions.fillna(0).diff().shift().fillna(0)  # by the day at whose open Quorum fills them
rows, columns = changes.to_numpy().nonzero()
fills = {"date": changes.index[rows], "symbol": changes.columns[columns], "quantity": changes.to_numpy()[rows, columns]}
pd.DataFrame(fills).to_parquet(f"{folder}/bt.parquet")
