"""Measure how many paraphrased headlines each similarity finds: `python -m benchmarks.meaning.recall [--minilm]`.

Thresholds are set so that all methods match the same share of unrelated headlines: those of one publisher on one day.
The second table shows what the fact check does with the same pairs. Needs the recordings in $QUORUM_DATA. Parameters
were chosen on February 2022; this reads March and April.
"""

from __future__ import annotations

import argparse
import gzip
import json
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from itertools import combinations
from pathlib import Path

import msgspec
import numpy as np
import numpy.typing as npt
from rich.console import Console
from rich.table import Table

from benchmarks.realdata import REAL_DATA
from quorum.agents.market.agent import Market
from quorum.agents.market.ingestion import on_news_published
from quorum.agents.state.view import View
from quorum.agents.text.lexicon import claims, words
from quorum.agents.text.meaning import embed
from quorum.agents.text.similarity import sketch
from quorum.agents.text.table import table
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.decisions import NewsDiscarded, NewsVetted
from quorum.schemas.events.texts import NewsPublished

HERE = Path(__file__).resolve().parent
NEWS = REAL_DATA / "text" / "cryptonews_2021_10_to_2022_04.jsonl.gz"
FALSE_POSITIVE_RATES = (0.01, 0.001)
MEANING_PCT = 60
UNRELATED = "real, unrelated"

Pairs = list[tuple[str, str]]
Encoder = Callable[[Sequence[str]], npt.ArrayLike]


def _lines(name: str) -> list[str]:
    return [line for line in (HERE / name).read_text(encoding="utf-8").splitlines() if not line.startswith("#")]


def read_pairs() -> dict[str, Pairs]:
    """Return pairs of headlines by kind."""
    rows = [json.loads(line) for line in gzip.decompress(NEWS.read_bytes()).splitlines()]
    days = defaultdict(list)
    for row in rows:
        if row["ts"] >= "2022-03" and words(row["title"]):
            days[row["source"], row["ts"][:10]].append(row["title"])
    stories = [pair.split(",") for line in _lines("stories.txt") for pair in line.split()]
    written = [line.split(" | ") for line in _lines("written.txt")]
    return {
        "real, same story": [(rows[int(i)]["title"], rows[int(j)]["title"]) for i, j in stories],
        "invented, paraphrase": [(each[0], each[1]) for each in written],
        "invented, opposite": [(each[0], each[2]) for each in written],
        "invented, reworded opposite": [(each[1], each[2]) for each in written],
        "invented, other subject": [(each[0], each[3]) for each in written],
        UNRELATED: [pair for titles in days.values() for pair in combinations(dict.fromkeys(titles), 2)],
    }


def encoders(*, minilm: bool) -> dict[str, tuple[int, Encoder]]:
    """Return each method's size in bytes and its encoder."""
    found: dict[str, tuple[int, Encoder]] = {
        "letters": (0, lambda texts: [np.frombuffer(sketch(words(text)), np.int8) for text in texts]),
        "table": (
            len(msgspec.msgpack.encode(table())),
            lambda texts: [np.frombuffer(embed(t), np.int8) for t in texts],
        ),
    }
    if minilm:
        from quorum.connectors.documents.embeddings import MiniLM  # noqa: PLC0415 - needs its own packages

        model = MiniLM()
        found["MiniLM"] = (model.size_bytes, lambda texts: model.encode([model.ids(text) for text in texts]))
    return found


def recall(pairs: dict[str, Pairs], *, minilm: bool) -> Table:
    """Count the pairs that each method matches at equal rates of false positives."""
    texts = sorted({text for each in pairs.values() for pair in each for text in pair})
    kinds = [f"{kind} ({len(each):,})" for kind, each in pairs.items()]
    result = Table("method", "MB", "µs/text", "false positives", "cosine", *kinds, title="pairs matched")
    for name, (size, encode) in encoders(minilm=minilm).items():
        began = time.process_time()
        vectors = np.array(encode(texts), float)
        micros = (time.process_time() - began) / len(texts) * 1e6
        unit = dict(zip(texts, vectors / np.linalg.norm(vectors, axis=1, keepdims=True), strict=True))
        cosines = {kind: np.array([unit[a] @ unit[b] for a, b in each]) for kind, each in pairs.items()}
        for rate in FALSE_POSITIVE_RATES:
            threshold = np.quantile(cosines[UNRELATED], 1 - rate)
            counts = [str((each > threshold).sum()) for each in cosines.values()]
            result.add_row(name, f"{size / 1e6:.1f}", f"{micros:.0f}", f"{rate:.1%}", f"{threshold:.2f}", *counts)
    return result


def count_answers(pairs: Pairs, kind: type[NewsDiscarded | NewsVetted], **settings: int) -> int:
    """Count the pairs whose second headline, from a second listed source, gets this answer from a strict book."""
    text = {"similar_pct": 75, "sources": ["a", "b"], **settings}
    instrument = {"id": "BTC/USD@bitfinex", "lot_size": "0.0001", "tick_size": "0.1"}
    book = parse_book({"name": "pairs", "instruments": [instrument], "text": text})
    count = 0
    for pair in pairs:
        agent = Market(View(book))
        for source, title in zip("ab", pair, strict=True):
            event = NewsPublished(id=source, key="BTC", occurred_at=1, observed_at=1, source=source, title=title)
            answers = list(on_news_published(agent, event))
        count += isinstance(answers[-1], kind)
    return count


def decisions(pairs: dict[str, Pairs]) -> Table:
    """Count the headlines that are dropped as duplicates, and the claims that are confirmed."""
    result = Table("second headline", "compares", *pairs, title="the fact check")
    claiming = [[pair for pair in each if all(claims(words(text)) for text in pair)] for each in pairs.values()]
    for name, sets, kind, wait_min in (
        ("dropped", list(pairs.values()), NewsDiscarded, 0),
        ("confirms a claim", claiming, NewsVetted, 60),
    ):
        for way, pct in (("letters", 0), ("facts", 0), ("meaning", MEANING_PCT)):
            settings = {"meaning_pct": pct, "compare_facts": way != "letters", "corroborate_min": wait_min}
            counts = [count_answers(each, kind, **settings) for each in sets]
            result.add_row(name, way, *(f"{n} of {len(each):,}" for n, each in zip(counts, sets, strict=True)))
    return result


def main() -> None:
    """Print both tables."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minilm", action="store_true", help="add MiniLM; needs the extra `documents`")
    arguments = parser.parse_args()
    if not NEWS.is_file():
        raise SystemExit(f"recall: no recording at {NEWS}")
    pairs, console = read_pairs(), Console(width=150)
    console.print(recall(pairs, minilm=arguments.minilm))
    with console.status("Running the fact check"):
        console.print(decisions(pairs))


if __name__ == "__main__":
    main()
