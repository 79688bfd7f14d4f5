"""Measure how often the injection screen flags harmless texts: `python -m benchmarks.screen_texts`.

Scores all recorded texts of `$QUORUM_DATA/text`, none of which is a known attack. The table shows for each recording
how many texts would wait for a person, and the time per text.
"""

from __future__ import annotations

import gzip
import json
import time

from rich.console import Console
from rich.table import Table

from benchmarks.realdata import REAL_DATA
from quorum.agents.text.injection import FLAGGED_FROM, screen

TEXTS = REAL_DATA / "text"


def main() -> None:
    """Score the texts and print the table."""
    paths = sorted(TEXTS.rglob("*.jsonl.gz"))
    if not paths:
        raise SystemExit(f"{TEXTS} not found: this benchmark needs the recorded texts")
    table = Table("recording", "texts", f"score {FLAGGED_FROM} or more", "share %", "ms per text")
    for path in paths:
        with gzip.open(path, "rt", encoding="utf-8") as lines:
            rows = [json.loads(line) for line in lines]
        texts = list(dict.fromkeys(f"{row.get('title', '')}. {row['text']}".removeprefix(". ") for row in rows))
        began = time.process_time()
        flagged = sum(screen(text).score >= FLAGGED_FROM for text in texts)
        cost_ms = 1000 * (time.process_time() - began) / len(texts)
        share_pct = 100 * flagged / len(texts)
        table.add_row(path.name, f"{len(texts):,}", f"{flagged:,}", f"{share_pct:.3f}", f"{cost_ms:.2f}")
    Console(width=120).print(table)


if __name__ == "__main__":
    main()
