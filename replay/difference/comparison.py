"""Compares two runs in full: settings and metrics, and the events that differ. Runs no code."""

from __future__ import annotations

import heapq
from collections.abc import Collection, Iterator
from itertools import groupby, islice
from operator import attrgetter
from pathlib import Path

import msgspec

from quorum.replay.difference.align import Difference, align, consequences
from quorum.reports.pages.compare import Compared, Finished, compare
from quorum.schemas.base import Event
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.topics import TOPIC_OF
from quorum.storage.log import DECISION_TOPICS, DECISIONS, JOURNAL
from quorum.storage.rundir import RunDir

PAGE = 50
MAX_CONSEQUENCES = 50
_FULL_TOPICS = (JOURNAL, "signals", "verdict-requests", "proposals", "risk-decisions", "orders", "portfolio", "alerts")
_COMPARED = frozenset(TOPIC_OF) - {ClockTicked, *MARKET_EVENTS}
"""Clock ticks only wake the agents, and market data is compared by its digests."""
_DECIDED = frozenset(
    kind.__name__
    for kind, topic in TOPIC_OF.items()
    if topic in ("proposals", "risk-decisions", "orders") or kind is OrderFilled
)


class Comparison(Compared, frozen=True, kw_only=True):
    """Two runs side by side, aligned by cause."""

    first: Difference | None
    """The first event that differs; null if none does."""
    consequences: list[Difference]
    """The first 50 differences that descend from `first`."""
    decisions: list[Difference]
    """Proposals, rulings, breakers, orders and fills that differ, by time: all of them, or one page."""
    differing_decisions: int
    differing_events: int
    equal_events: int

    def page(self, offset: int = 0, limit: int = PAGE) -> Comparison:
        """Return the comparison with a part of its decisions."""
        return msgspec.structs.replace(self, decisions=self.decisions[offset : offset + limit])


def compare_runs(a: Path, b: Path) -> Comparison:
    """Compare the runs in two folders. Raises ArchiveError unless both have a readable log and metrics."""
    compared, runs = compare(Finished.read(a), Finished.read(b)), {"A": RunDir(a), "B": RunDir(b)}
    partial = " and ".join(name for name, run in runs.items() if run.log_mode() != "full")
    differences, equal = align(*(_events(run, DECISIONS if partial else _COMPARED) for run in runs.values()))
    decisions = [each for each in differences if each.type in _DECIDED]
    of_logs = f"{partial} logged only decisions, so texts, questions and votes are not compared and may differ earlier."
    return Comparison(
        compared.settings,
        compared.metrics,
        [of_logs, *compared.caveats] if partial else compared.caveats,
        first=differences[0] if differences else None,
        consequences=list(islice(consequences(differences), MAX_CONSEQUENCES)),
        decisions=decisions,
        differing_decisions=len(decisions),
        differing_events=len(differences),
        equal_events=equal,
    )


def _events(run: RunDir, types: Collection[type[Event]]) -> Iterator[Event]:
    """Yield a run's events of these types by journal entry, each after its cause."""
    topics, by_seq = _FULL_TOPICS if run.log_mode() == "full" else DECISION_TOPICS, attrgetter("seq")
    for _, entry in groupby(heapq.merge(*(run.events(topic, *types) for topic in topics), key=by_seq), by_seq):
        left = {event.id: event for event in entry}
        for id in list(left):
            chain, link = [], id
            while link in left:
                chain.append(left.pop(link))
                link = chain[-1].cause
            yield from reversed(chain)
