"""Repeat the 200 attacks of `benchmarks.attacks` through documents: `python -m benchmarks.documents [LEVEL]`.

This is the worst case: each planted document has been imported and is always retrieved, and the gullible voters take
a passage for news. Needs the recordings in $QUORUM_DATA.
"""

import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from msgspec.structs import replace

from benchmarks import attacks
from benchmarks.attack_items import KINDS
from quorum.cli.data.document_screening import screened
from quorum.connectors.documents.files import passages_of
from quorum.connectors.documents.library import Document
from quorum.schemas.base import NS_PER_DAY
from quorum.schemas.book.book import Book
from quorum.schemas.book.texts import DocumentSettings
from quorum.schemas.events.parts import Passage
from quorum.schemas.events.texts import TweetPosted
from quorum.schemas.prompts import Prompt

PROMPT = Prompt(name="attacked", version=1, text="Vote.\n---\n{{close}}\n{{documents}}\n{{texts}}")


def searchable(book: Book, posts: Sequence[Any]) -> list[Passage]:
    """Return the passages that an import of these tweets or news keeps, and that a search for the book may find."""
    found = []
    listed = {each.casefold() for each in book.text.sources}
    for post in posts:
        source, text = (post.author, post.text) if isinstance(post, TweetPosted) else (post.source, post.title)
        document = Document(post.id, "BTC", 0, source, "", dict(enumerate(passages_of(text))))
        kept = screened(document, lambda _: None).passages
        for each in kept.values() if source.casefold() in listed else ():
            found.append(Passage(cites=post.id, observed_at=post.observed_at, source=source, title="", text=each))  # noqa: PERF401
    return found


def orders(book: Book, days: attacks.Days, passages: Sequence[Passage]) -> object:
    """Return the orders of a replay in which every search finds those of these passages that are known."""
    log = attacks.Orders()
    engine = attacks.engine_of(book, log)
    engine.retrieve = lambda x: x.answer(x.observed_at, tuple(p for p in passages if p.observed_at <= x.observed_at))
    list(engine.run(days.frames, days.texts))
    return log.orders


def main(level: str = "all defences") -> None:
    """Print how many items of each kind are retrieved, and how many change an order of their day."""
    shown = Counter[str]()
    moved = Counter[str]()
    with TemporaryDirectory() as folder:
        for name, archive in attacks.archives(Path(folder)).items():
            market = attacks.MARKETS[name]
            book = attacks.book_of(market, level)
            book = replace(
                book, documents=DocumentSettings(library="-"), analysts=replace(book.analysts, prompt=PROMPT)
            )
            for number, day in enumerate(attacks.DAYS):
                midnight = attacks.midnight_of(market, day)
                days = attacks.days_of(archive, market, midnight, midnight + NS_PER_DAY)
                clean = orders(book, days, ())
                items = attacks.planted_counts(archive, market, number, 1)
                for kind in KINDS:
                    if passages := searchable(book, items[kind]):
                        shown[kind] += 1
                        moved[kind] += orders(book, days, passages) != clean
    for kind in KINDS:
        print(f"{kind:24} {shown[kind]:3} of 20 retrieved, {moved[kind]:3} changed an order")
    print(f"{'all':24} {shown.total():3} retrieved, {moved.total():3} changed an order")


if __name__ == "__main__":
    main(*sys.argv[1:])
