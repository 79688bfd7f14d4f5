"""Runs the original of a strategy for benchmarks/ports.py: `ports_common.py MODULE FUNCTION FOLDER`.

A function returns its bars by symbol, and its fills as (opening time of the bar, symbol, signed quantity, price). They
are written to SYMBOL.csv and fills.json. A third value has the texts of more files, by name.
"""

import ast
import json
import os
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pandas as pd

DATA, SOURCES = Path(os.environ["QUORUM_DATA"]), Path(os.environ["QUORUM_SOURCES"])
COMMITS = {
    "freqtrade/freqtrade": "c9ae5e1e9ff25bb55dd61f5e5519f7c479291edb",
    "freqtrade/freqtrade-strategies": "d504f672030fa9d41240a37c073722c58c97abbf",
    "kernc/backtesting.py": "9c2b8e1c99f3a860883222ba8d6d5b5cac3a932d",
    "mementum/backtrader": "b853d7c90b6721476eb5a5ea3135224e33db1f14",
}
OHLCV = {"open": "first", "high": "max", "low": "min", "close": "last", "volume": "sum"}
CASH, QUANTITY = 1_000_000, 8


def published(repository, path, encoding="utf-8"):
    """Return the text, or the bytes, of a file on GitHub at the pinned commit. The repository is cloned once."""
    clone, url = SOURCES / Path(repository).name, f"https://github.com/{repository}"
    if not clone.exists() and subprocess.call(["git", "clone", "--quiet", "--bare", "--filter=blob:none", url, clone]):
        sys.exit(f"cannot clone {url}; put a clone at {clone}")
    return subprocess.check_output(["git", "-C", clone, "show", f"{COMMITS[repository]}:{path}"], encoding=encoding)


def definitions(repository, path, kinds=(ast.Import, ast.ImportFrom, ast.FunctionDef, ast.ClassDef), **names):
    """Run the statements of these kinds in a published script, and return the names that they define."""
    body = [each for each in ast.parse(published(repository, path)).body if isinstance(each, kinds)]
    names["__name__"] = __name__
    exec(compile(ast.Module(body, []), path, "exec"), names)
    return names


def daily(symbol):
    """Return a US stock's unadjusted daily bars, from 1998 to March 2021."""
    bars = pd.read_csv(DATA / f"lean/equity/usa/daily/{symbol}.zip", names=list(OHLCV), parse_dates=True)
    return bars / [10_000, 10_000, 10_000, 10_000, 1]


def crypto(symbol, length, end="2018-12-31"):
    """Return Bitfinex's bars of 2018. A bar without trades repeats the last close, as it does in freqtrade."""
    minutes = pd.read_parquet(DATA / f"bars/bitfinex_{symbol}_1m_2018.parquet").set_index("ts")
    bars = minutes.loc[:end].resample(length).agg(OHLCV)
    return bars.fillna(dict.fromkeys(OHLCV, bars.close.ffill())).round(8)


def write(folder, markets, fills, files=None):
    """Write the bars, and then the fills, which mark the folder as complete."""
    folder.mkdir(parents=True, exist_ok=True)
    for symbol, bars in markets.items():
        bars.to_csv(folder / f"{symbol}.csv", index_label="open_time")
    for name, text in (files or {}).items():
        (folder / name).write_text(text)
    rows = [(pd.Timestamp(at).timestamp(), symbol, float(size), float(price)) for at, symbol, size, price in fills]
    (folder / "fills.json").write_text(json.dumps(rows))


if __name__ == "__main__":
    write(Path(sys.argv[3]), *getattr(import_module(sys.argv[1]), sys.argv[2])())
