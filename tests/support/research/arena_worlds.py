"""Invented markets and voters whose skill is known, for arenas."""

from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import yaml

from quorum.market.frame import Floats

VOTER = """\
import random
RISES = {rises}
def likes(symbol, question):
    return {likes}
def vote(question):
    if hasattr(question, "price"):
        return dict(action="BUY" if likes(question.instrument, question) else "SELL", confidence=1, reasoning="")
    each = question.instruments
    return dict(weights={{s: 1 / len(each) for s in each if likes(s, each[s])}}, confidence=1, reasoning="")
"""
KNOWS = "(symbol.partition('/')[0], (question.price.observed_at - 1) // 86_400_000_000_000) in RISES"


def closes_of(folder: Path, column: str = "close") -> tuple[list[str], list[int], Floats]:
    """Return StockBench's symbols, its days since 1970 from the one before its first, and the closes by both."""
    rows = pq.read_table(folder / "prices.parquet").to_pylist()
    closes = {(row["symbol"], str(row["date"])[:10]): row[column] for row in rows}
    symbols = sorted({name for name, _ in closes})
    days = sorted({at for _, at in closes if "2025-02-28" <= at < "2025-07"})
    table = np.array([[closes[name, at] for name in symbols] for at in days])
    return symbols, np.array(days, "datetime64[D]").astype(int).tolist(), table


def write_book(data: Path, folder: Path) -> Path:
    """Write a book for the archive in `folder`. Its oracle knows the next bar, and its guesser tosses a coin."""
    symbols, days, closes = closes_of(data)
    opens = closes_of(data, "open")[2]
    rises = sorted((symbols[k], days[n]) for n, k in np.argwhere(closes[1:] > opens[1:]))
    (folder / "oracle.py").write_text(VOTER.format(rises=f"set({rises})", likes=KNOWS))
    (folder / "guesser.py").write_text(VOTER.format(rises=(), likes="random.random() < 0.5"))
    models = {name: {"kind": name} for name in ("vader", "finance", "trend")}
    models |= {name: {"kind": "python", "code": f"{name}.py"} for name in ("oracle", "guesser")}
    book = {"name": "dow", "archive": "archive", "instruments": [{"id": "*/USD@us"}], "models": models}
    (folder / "dow.yaml").write_text(yaml.safe_dump(book | {"analysts": {"models": list(models)}}))
    return folder / "dow.yaml"
