"""Invented markets and voters whose skill is known, for arenas."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import yaml

from quorum.market.frame import Floats
from quorum.reports.luck.significance import LEVEL
from quorum.reports.measures.sweep_outcomes import VoteDay
from quorum.research.arena import significance

ENTRANTS = 5
SAMPLES = 3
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


def scored(stakes: Floats, moves: Floats) -> dict[str, Floats]:
    """Score stakes by sample, day and instrument, as a replay would."""
    parts = np.broadcast_arrays(*VoteDay.of(stakes, moves))  # type: ignore[arg-type]
    return significance.columns(np.stack([each.sum(axis=2) for each in parts], axis=2))


def planted(moves: Floats, random: np.random.Generator) -> Iterator[tuple[str, Floats, Floats]]:
    """Yield each kind of voter with its stakes, by entrant, sample, day and instrument, and with their market."""
    shape = (ENTRANTS, SAMPLES, *moves.shape)
    coins = random.choice((-1.0, 1.0), shape)
    days = np.arange(len(moves))
    yield "coin", coins, moves
    yield "one coin for all stocks and samples", np.broadcast_to(coins[:, :1, :, :1], shape), moves
    yield "the same, kept for ten days", np.broadcast_to(coins[:, :1, days // 10, :1], shape), moves
    yield "buys 9 of 10 in a boom", np.sign(random.random(shape) - 0.1), moves + 0.005
    walk = moves * random.choice((-1, 1), (len(moves), 1))
    yield "buys low in a random walk", np.sign(0.01 * coins - (walk.cumsum(axis=0) - walk)), walk
    for right in (0.55, 0.6):
        knows = np.sign(moves) * np.sign(right - random.random(shape)[:, :1])
        yield f"right {right:.0%} of the time", np.broadcast_to(knows, shape), moves


def rates(moves: Floats, seeds: int) -> dict[tuple[str, str], float]:
    """Return how often each thing happened, by the kind of voter."""
    counts = Counter[tuple[str, str]]()
    for seed in range(seeds):
        for kind, stakes, market in planted(moves, np.random.default_rng(seed)):
            votes = [scored(each, market) for each in stakes]
            returns = (stakes * market).mean(axis=3)
            passed = [(significance.votes_p_value(each, ENTRANTS) or 0.0) <= LEVEL for each in votes]
            counts[kind, "the first predicts"] += passed[0]
            counts[kind, "any predicts"] += any(passed)
            counts[kind, "any beats another"] += set(significance.rank_ranges(list(returns))) != {(1, ENTRANTS)}
            if "coin" in kind or "kept" in kind:
                accuracy = significance.share(votes[0]["right"], votes[0]["staked"])
                for name, one, truth in (
                    ("accuracy", accuracy, 50),
                    ("return", significance.total_return(returns[0]), 0),
                ):
                    counts[kind, f"interval of {name} holds"] += bool(
                        one and (one.low or 0) <= truth <= (one.high or 0)
                    )
    return {key: count / seeds for key, count in counts.items()}
