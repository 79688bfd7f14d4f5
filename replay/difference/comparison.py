"""Compares two runs in full: settings and metrics, and the events that differ. Runs no code."""

import heapq
import re
from collections.abc import Collection, Iterator
from itertools import groupby, islice, zip_longest
from operator import attrgetter
from pathlib import Path

import msgspec

from quorum.files.size_limits import file_lines
from quorum.replay.audit.log import FILE_OF
from quorum.replay.difference.align import EventPair, align, consequences
from quorum.reports.pages.compare import ComparedRuns, Finished, compare
from quorum.runs.log import DECISION_TOPICS, DECISIONS, JOURNAL
from quorum.runs.rundir import LOG, RunDir
from quorum.schemas.base import Event
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.execution import OrderFilled
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.schemas.topics import TOPIC_OF

PAGE = 50
MAX_CONSEQUENCES = 50
_FULL_TOPICS = (JOURNAL, "signals", "verdict-requests", "proposals", "risk-decisions", "orders", "portfolio", "alerts")
_COMPARED = frozenset(TOPIC_OF) - {ClockTicked, *MARKET_EVENTS}
"""Clock events only wake the agents, and market data is compared by its digests."""
_VOTING = {
    "verdict-requests": "QuestionAsked",
    "signals": "ConsensusReached|ConsensusFailed",
    JOURNAL: "VerdictGiven|VerdictFailed",
    "portfolio": "OutcomeMeasured|MoveMeasured",
}
"""Most of a log with voters, by file. A change in how a book trades seldom changes any of it."""
_SKIPPED = set("|".join(_VOTING.values()).split("|")) - {"ConsensusReached"}
"""What need not be aligned if the voting is equal. A consensus must be, because proposals refer to it."""
_TRADING = frozenset(kind for kind in _COMPARED if kind.__name__ not in _SKIPPED)
_PLACES = re.compile(rb'"seq":\d+|"(?:id|cause|prediction)":"[^"]*"')
"""What changes in an event if other events come before it."""
_DECIDED = frozenset(
    kind
    for kind, topic in TOPIC_OF.items()
    if topic in ("proposals", "risk-decisions", "orders") or kind is OrderFilled
)


class RunComparison(ComparedRuns, frozen=True, kw_only=True):
    """A comparison of two runs: their settings, their metrics, and the corresponding events that differ."""

    first: EventPair | None
    """The first event that differs; null if none does."""
    consequences: list[EventPair]
    """The first 50 differences that descend from `first`."""
    decisions: list[EventPair]
    """Proposals, rulings, breakers, orders and fills that differ, by time: all of them, or one page."""
    differing_decisions: int
    differing_events: int
    equal_events: int

    def page(self, offset: int = 0, limit: int = PAGE) -> RunComparison:
        """Return a copy that lists at most `limit` of the differing events (`decisions`), starting at `offset`."""
        return msgspec.structs.replace(self, decisions=self.decisions[offset : offset + limit])


def compare_runs(a: Path, b: Path, limit: int | None = None) -> RunComparison:
    """Compare the runs in two folders, and list `limit` decisions at most.

    Raises ArchiveError unless both have a readable log and metrics.
    """
    compared = compare(Finished.read(a), Finished.read(b))
    runs = {"A": RunDir(a), "B": RunDir(b)}
    partial = " and ".join(name for name, run in runs.items() if run.log_mode() != "full")
    voted = 0 if partial else _equal_voting(a, b)
    if partial:
        types = DECISIONS
    elif voted:
        types = _TRADING
    else:
        types = _COMPARED
    differences, equal = align(*(_events(run, types) for run in runs.values()))
    decisions = [each for each in differences if type(each.event) in _DECIDED]
    of_logs = f"{partial} logged only decisions, so texts, questions and votes are not compared and may differ earlier."
    return RunComparison(
        compared.settings,
        compared.metrics,
        [of_logs, *compared.caveats] if partial else compared.caveats,
        [of_logs, *compared.pair_caveats] if partial else compared.pair_caveats,
        first=differences[0].described() if differences else None,
        consequences=list(islice(consequences(differences), MAX_CONSEQUENCES)),
        decisions=[each.described() for each in decisions[:limit]],
        differing_decisions=len(decisions),
        differing_events=len(differences),
        equal_events=equal + voted,
    )


def _equal_voting(a: Path, b: Path) -> int:
    """Return the number of `_SKIPPED` events if two logs have the same `_VOTING`, but for `_PLACES`; else 0."""
    count = 0
    for topic, names in _VOTING.items():
        paths = [run / LOG / f"{topic}.jsonl" for run in (a, b)]
        head = re.compile(f'{{"type":"(?:{names})"'.encode())
        if not all(map(Path.is_file, paths)):
            return 0
        for x, y in zip_longest(*(filter(head.match, file_lines(path)) for path in paths), fillvalue=b""):
            if x != y and _PLACES.split(x) != _PLACES.split(y):
                return 0
            count += not x.startswith(b'{"type":"ConsensusReached"')
    return count


def _events(run: RunDir, types: Collection[type[Event]]) -> Iterator[Event]:
    """Yield a run's events of these types by journal record, each after its cause."""
    topics = _FULL_TOPICS if run.log_mode() == "full" else DECISION_TOPICS
    by_seq = attrgetter("seq")
    found_in = {topic: [kind for kind in types if topic in (TOPIC_OF[kind], FILE_OF[kind])] for topic in topics}
    files = [run.events(topic, *kinds) for topic, kinds in found_in.items() if kinds]
    for _, entry in groupby(heapq.merge(*files, key=by_seq), by_seq):
        left = {event.id: event for event in entry}
        for id in list(left):
            chain = []
            link = id
            while link in left:
                chain.append(left.pop(link))
                link = chain[-1].cause
            yield from reversed(chain)
