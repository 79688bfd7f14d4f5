"""The indicators that the runs of a sweep share in one process.

The second run that needs an indicator keeps its value at every bar. Later runs read these, and skip all that only went
into them, so their graph's state is incomplete and must not be saved.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from hashlib import blake2b
from itertools import accumulate, pairwise, starmap

import msgspec
import numpy as np

from quorum.agents.common.frame import Floats
from quorum.agents.desk import Desk
from quorum.agents.series import bars as b
from quorum.agents.series.evaluate import Results, Reuse
from quorum.agents.series.graph import Graph
from quorum.agents.strategy.runner import RuleRunner
from quorum.schemas.base import Event
from quorum.schemas.events.actions import ActionTaken
from quorum.schemas.events.control import HistoryGiven
from quorum.strategies.compile import Compiled

MAX_KEPT_BYTES = 128 << 20
"""Room for 32 numbers at each minute of a year."""
MAX_SEEN = 50_000
"""Number of indicators, of 100 bytes each, from which a process forgets which it has met."""


class SharedIndicators:
    """Values of indicators, for runs over the same data."""

    def __init__(self, inputs: Iterable[Event]) -> None:
        """Take the inputs of that data."""
        self._is_off = any(map(_prevents_sharing, inputs))
        self._seen: dict[bytes, int] = {}
        """Number of bars, by the key of each indicator that a run has completed."""
        self._kept: dict[bytes, Floats] = {}
        """Tables of fields by bars, the most recently used last."""

    @contextmanager
    def used_by(self, desk: Desk) -> Iterator[None]:
        """Share the indicators of a warm desk's rule. The block must take it through all the data, or raise.

        A rule that compares instruments shares nothing, because the clock has a part in closing its bars.
        """
        book, runner = desk.book, desk.strategy.runner
        if not runner or runner.graph.holds_bars or book.has_portfolio or self._is_off:
            yield
            return
        graph, (values, forming) = runner.graph, runner.rewind()
        origin = msgspec.json.encode((book.strategy.rule, book.instruments, book.calendars, graph.timeframes))
        keys = _keys(graph, values, blake2b(origin + forming.tobytes()).digest())
        skipped, tables = self._plan(graph, keys)
        if tables:
            _connect(runner, skipped, tables)
        try:
            yield
            runner.rewind()
            self._kept |= {keys[n]: table for n, table in tables.items()}
        finally:
            tables.clear()  # the desk lasts until the next garbage collection
        if len(self._seen) > MAX_SEEN:
            self._seen.clear()
        self._seen |= {
            key: runner.bars_done for n, key in keys.items() if graph.nodes[n].kind in ("indicator", "field")
        }

    def _plan(self, graph: Graph, keys: dict[int, bytes]) -> tuple[frozenset[int], dict[int, Floats]]:
        """Return the nodes to skip, and the tables to read and to write. The run takes them out of those kept."""
        computed, tables, new = set[int](), dict[int, Floats](), list[int]()
        wanted = {len(graph.nodes) - 1, *(each.node for _, each in graph.shown)}
        parts = set[int]()  # of indicators that are about to be kept, which makes them not worth keeping
        for n in filter(lambda n: n in wanted or n in parts, reversed(range(len(graph.nodes)))):
            if (key := keys.get(n, b"")) in self._kept:
                tables[n] = self._kept.pop(key)
                continue
            computed.add(n)
            if n in wanted and key in self._seen:
                new.append(n)
            (wanted if n in wanted and n not in new else parts).update(x.node for x in graph.awaited(graph.nodes[n]))
        for n in new:
            fields, count = graph.offsets[n + 1] - graph.offsets[n], self._seen[keys[n]]
            if (room := MAX_KEPT_BYTES - 8 * fields * count - _bytes(tables.values())) >= 0:
                while _bytes(self._kept.values()) > room:
                    self._kept.popitem()  # a sweep goes round its values, so the one used last is needed last
                tables[n] = np.empty((fields, count))
        return frozenset(range(len(graph.nodes))) - computed, tables


def _prevents_sharing(event: Event) -> bool:
    """History replaces the state of indicators, and whether a late split applies depends on the book's trades."""
    if type(event) is ActionTaken:
        return event.action == "split" and event.observed_at > event.occurred_at
    return type(event) is HistoryGiven


def _bytes(tables: Iterable[Floats]) -> int:
    return sum(table.nbytes for table in tables)


def _keys(graph: Graph, values: Floats, origin: bytes) -> dict[int, bytes]:
    """Return a digest of all that a node's values depend on, for each that depends on neither trades nor texts.

    That includes its state at the start, because a rule with longer periods warms up on more data.
    """
    keys: dict[int, bytes] = {}
    for n, node in enumerate(graph.nodes[:-1]):
        inputs = [keys.get(each.node, b"") for each in graph.awaited(node)]
        is_from_desk = node.kind == "column" and node.arguments[0] in (b.MINUTE, b.SENTIMENT, b.TEXTS)
        if all(inputs) and not is_from_desk and n not in (graph.memory, graph.position):
            state = values[:, graph.offsets[n] : graph.offsets[n + 1]].tobytes()
            keys[n] = blake2b(b"".join([origin, graph.keys[n].encode(), *inputs, state]), digest_size=16).digest()
    return keys


def _connect(runner: RuleRunner, skipped: frozenset[int], tables: dict[int, Floats]) -> None:
    """Make a rule read the tables of the nodes that it skips, and write the others."""
    rows = dict(zip(tables, starmap(slice, pairwise(accumulate(map(len, tables.values()), initial=0))), strict=True))
    compiled, written = Compiled(runner.graph, Reuse(skipped, rows)), tables.keys() - skipped

    def evaluate(bars: Floats, state: Floats) -> Results:
        span = slice(runner.bars_done, runner.bars_done + len(bars))
        shared = np.concatenate([table[:, span] for table in tables.values()])
        if shared.shape[1] != len(bars):  # compiled code checks no bounds
            raise RuntimeError("a run has more bars than an earlier one on the same data")
        for n in written:  # a node that waits writes nothing, and work ahead that was dropped may have
            shared[rows[n]].T[:] = runner.graph.nodes[n].initial
        results = compiled(bars, state, shared)
        for n in written:
            tables[n][:, span] = shared[rows[n]]
        return results

    runner.evaluate = evaluate
