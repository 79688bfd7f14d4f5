"""Regenerate the sample archive and the two books in this folder: `python examples/make_sample.py [FOLDER]`.

The market is synthetic: six days of two instruments with news, drawn from a fixed seed. The same code writes the same
rows every time.
"""

from __future__ import annotations

import sys
from pathlib import Path

from quorum.cli.book.fitting import Fitted, Traded
from quorum.cli.book.starter import book_yaml
from quorum.replay.synthetic import Scenario, write_archive

BTC, ETH = "BTC/USD@synthetic", "ETH/USD@synthetic"
SAMPLE = Scenario(instruments=(BTC, ETH), days=6, seed=14, fake_news=True)
SCHEMA = "../docs/book.schema.json"
BOOKS = {
    "btc.yaml": book_yaml(
        "btc",
        Fitted((Traded(BTC, shortable=True),)),
        "consensus",
        "archive",
        file="examples/btc.yaml",
        schema=SCHEMA,
        title="One instrument. Two of three voters must agree, and the rule times the entry.",
    ),
    "pair.yaml": book_yaml(
        "pair",
        Fitted((Traded(BTC, shortable=True), Traded(ETH, shortable=True))),
        "advisory",
        "archive",
        file="examples/pair.yaml",
        schema=SCHEMA,
        title="Two instruments. The rule trades, and the vote may veto an entry.",
    ),
}


def main(folder: Path) -> None:
    """Write the archive and the books into a folder."""
    rows = write_archive(folder / "archive", SAMPLE)
    for name, text in BOOKS.items():
        (folder / name).write_text(text, encoding="utf-8")
    print(f"{folder}: {rows:,} synthetic bars and texts, {len(BOOKS)} books")


if __name__ == "__main__":
    main(Path(sys.argv[1]) if len(sys.argv) > 1 else Path(__file__).parent)
