"""Regenerate the sample data and the two books in this folder: `python examples/make_sample.py [FOLDER]`.

The market is synthetic: an archive with six days of two instruments and their news, and a CSV file with 120 days of
four-hour bars. The same code writes the same rows every time.
"""

import sys
from pathlib import Path

import numpy as np

from quorum.books.fitting import Fitted
from quorum.books.starter import book_yaml
from quorum.ledger.money import CENT
from quorum.replay.synthetic import Scenario, write_archive
from quorum.replay.synthetic.market import daily_bars, joined

BTC = "BTC/USD@synthetic"
ETH = "ETH/USD@synthetic"
SAMPLE = Scenario(instruments=(BTC, ETH), days=6, seed=14, fake_news=True)
EXPORTED = Scenario(days=120, bar_min=240)
TERMS = {"lot_size": CENT / 100, "tick_size": CENT, "shortable": True}
COSTS = {"maker_bps": 2.0, "taker_bps": 5.0, "slippage_bps": 1.0}
SCHEMA = "../docs/book.schema.json"
BOOKS = {
    "btc.yaml": book_yaml(
        "btc",
        Fitted(({"id": BTC} | TERMS,)),
        "consensus",
        "archive",
        file="examples/btc.yaml",
        schema=SCHEMA,
        costs=COSTS,
        title="One instrument. Two of three voters must agree, and the rule times the entry.",
    ),
    "pair.yaml": book_yaml(
        "pair",
        Fitted(({"id": BTC} | TERMS, {"id": ETH} | TERMS)),
        "advisory",
        "archive",
        file="examples/pair.yaml",
        schema=SCHEMA,
        costs=COSTS,
        title="Two instruments. The rule trades, and the vote may veto an entry.",
    ),
}


def write_csv(path: Path) -> None:
    """Write bars as an exchange exports them, each with the time of its open."""
    lines = ["time,open,high,low,close,volume"]
    for day in daily_bars(EXPORTED, 0):
        for closed_at, *numbers in zip(*joined(day, EXPORTED.bar_min), strict=True):
            opened_at = np.datetime64(int(closed_at), "ns") - np.timedelta64(EXPORTED.bar_min, "m")
            lines.append(",".join([f"{opened_at.astype('datetime64[s]')}Z", *(f"{each:.2f}" for each in numbers)]))
    path.write_text("\n".join(lines) + "\n", encoding="utf-8")


def main(folder: Path) -> None:
    """Write the archive, the CSV file and the books into a folder."""
    rows = write_archive(folder / "archive", SAMPLE)
    write_csv(folder / "bars.csv")
    for name, text in BOOKS.items():
        (folder / name).write_text(text, encoding="utf-8")
    print(f"{folder}: {rows:,} synthetic bars and texts, {len(BOOKS)} books")


if __name__ == "__main__":
    main(Path(sys.argv[1]) if len(sys.argv) > 1 else Path(__file__).parent)
