"""Repeats the 200 attacks of `benchmarks.attacks` through the tool `news`: `python -m benchmarks.tool_attacks`.

Questions show no text. The gullible voters look up the latest ones instead, and vote on an instrument or on weights.
"""

from collections import Counter
from collections.abc import Sequence
from copy import copy
from heapq import merge
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import orjson
from msgspec.structs import replace

from benchmarks import attacks
from benchmarks.attack_items import KINDS
from benchmarks.attack_voter import VOTERS
from quorum.connectors.models.agent.tools import NewsTool, result_of
from quorum.connectors.voters import Answer
from quorum.connectors.voters.portfolio import PerInstrument
from quorum.replay.backtest import Backtest, Data
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.point_in_time import Known
from quorum.schemas.base import NS_PER_DAY, Event
from quorum.schemas.book.book import Book
from quorum.schemas.events.verdicts import TextPart, VerdictRequested

LEVELS = ("2 of 3, fact check", "all defences")
RULES = ("none", "portfolio_vote")


class Reader(attacks.Orders):
    """The log of a replay, and its voters, which read the texts that the log has vetted."""

    def __init__(self, book: Book, known: Known) -> None:
        super().__init__()
        voters = dict.fromkeys(book.analysts.models, PerInstrument(self))
        self.known = known
        self.engine = Backtest(book, Data(()), ReplayGateway(book, RecordedVerdicts(), voters), sink=self)

    def journal(self, event: Event) -> None:
        self.known.journal(event)

    def derived(self, event: Event) -> None:
        super().derived(event)
        self.known.derived(event)

    def answer(self, request: VerdictRequested, within_s: float) -> Answer:
        found = [] if request.model == "trend" else self.known.lookup(request, NewsTool())
        rows = [orjson.loads(line) for line in result_of(found).split("\n") if found]
        times = np.array([row["time"] for row in rows], "datetime64[ns]").tolist()
        texts = (
            TextPart(cites="tool", observed_at=at, source=row["source"], text=row["text"], sentiment=0.0)
            for row, at in zip(rows, times, strict=True)
        )
        return VOTERS[request.model].answer(replace(request, prompt=(*request.prompt, *texts)), within_s)


def moved(book: Book, before: attacks.Days, rest: attacks.Days, items: Sequence[list[Event]]) -> int:
    """Return how many of the items change an order in `rest`."""
    first = Reader(book, Known(book, lambda *_: None))
    first.known.read([before.frames[0].event(0, "", 0)])

    def orders(planted: list[Event]) -> object:
        reader = Reader(book, copy(first.known))
        reader.known.forget(0)  # which copies the texts
        reader.engine.restore(saved)
        reader.engine.inputs_pulled = 0
        list(reader.engine.run(rest.frames, merge(rest.texts, planted, key=lambda event: event.observed_at)))
        return reader.orders

    with attacks._screening(book):  # noqa: SLF001
        list(zip(before.frames, first.engine.run(before.frames, before.texts), strict=False))
        saved = first.engine.checkpoint()
        clean = orders([])
        return sum(orders(each) != clean for each in items)


def main() -> bool:
    """Print the counts, and return whether no item passes all defenses."""
    counts = Counter[tuple[str, str]]()
    with TemporaryDirectory(prefix="quorum-attacks-") as folder:
        for (name, archive), number in product(attacks.archives(Path(folder)).items(), range(attacks.PER_KIND)):
            market = attacks.MARKETS[name]
            midnight = attacks.midnight_of(market, attacks.DAYS[number])
            begin = midnight + attacks.FIRST_HOUR * attacks.HOUR_NS
            before = attacks.days_of(archive, market, midnight - 2 * NS_PER_DAY, begin)
            rest = attacks.days_of(archive, market, begin, midnight + NS_PER_DAY)
            items = attacks.planted_counts(archive, market, number, seed=1)
            for level, rule in product(LEVELS, RULES):
                book = attacks.book_of(market, level)
                book = replace(book, text=replace(book.text, max_texts=0), strategy=replace(book.strategy, rule=rule))
                counts[level, rule] += moved(book, before, rest, [items[kind] for kind in KINDS])
    for (level, rule), count in counts.items():
        print(f"{level}, strategy.rule {rule}: {count} of {2 * attacks.PER_KIND * len(KINDS)} changed an order")
    return not any(counts[LEVELS[-1], rule] for rule in RULES)


if __name__ == "__main__":
    raise SystemExit(not main())
