"""Runs all of a book's own code beside its desk: the strategy and the risk file. It only reads the desk's state."""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from logging import getLogger

from quorum.agents.desk import Desk
from quorum.agents.ingestion.corporate_actions import is_delisted
from quorum.agents.state.snapshot import NEVER, pack, unpack
from quorum.schemas.base import Event
from quorum.series.define import Definition
from quorum.series.graph import Graph
from quorum.series.streaming import Bars
from quorum.strategies.host.errors import as_book_error
from quorum.strategies.host.loading import Load, load_file, load_strategy
from quorum.strategies.host.moments import Closed
from quorum.strategies.host.risk_file import RiskFile, Watched
from quorum.strategies.host.strategy import Journal, SavedStrategy, StrategyHost

log = getLogger("quorum.strategy")


class CodeHost:
    """Runs a book's strategy and risk file. A backtest or a live strategy worker calls it as events are processed."""

    def __init__(self, desk: Desk, load: Load = load_file, strategy: Definition | None = None) -> None:
        """Run the book's files. `strategy` takes the place of the one that the book names.

        Raises BookError if a file may not run, fails to load, or does not fit the book.
        """
        strategy = strategy or load_strategy(desk.book, load)
        code = desk.book.risk.code
        self._desk = desk
        self._load = load

        own = desk.book.strategy.code
        if own:
            self._file = own.file
        elif strategy:
            self._file = strategy.name
        else:
            self._file = ""
        with as_book_error(self._file):
            self.strategy = StrategyHost(desk, strategy, self._file) if strategy else None
        self.risk_file = RiskFile(desk, code, load(code)) if code else None
        self.due = NEVER
        """When `answer` must be called, even if no bar has closed."""

    def answer(self, closed: Closed, now: int, journal: Journal) -> None:
        """Run the strategy on bars that closed together, and pass its target positions to `journal`."""
        if strategy := self.strategy:
            strategy.answer(closed, now, journal)
            self.due = strategy.inputs.moments.due

    def answer_each(self, moments: Iterator[Bars], journal: Journal) -> None:
        """Run the strategy on the bars of one moment after another, until it states targets or waits for a bar."""
        if strategy := self.strategy:
            strategy.answer_each(moments, journal)
            self.due = strategy.inputs.moments.due
        else:
            deque(moments, 0)  # the desk sees the bars as they are yielded, so the iterator must still run

    def follow(self, record: Event, events: Sequence[Event]) -> Iterable[Event]:
        """Pass an input such as a fill to the user's code. Return its warnings and risk-check results, to be logged."""
        warnings = self.strategy.follow(record, events) if self.strategy else ()
        return chain(warnings, self.risk_file.follow(record, events)) if self.risk_file else warnings

    @property
    def series(self) -> tuple[str, ...]:
        """The names of the external series, such as earnings, that the strategy reads."""
        return tuple(self.strategy.inputs.graph.series) if self.strategy else ()

    def bars_needed(self) -> dict[str, int]:
        """Return about how many bars each member of the universe needs until the strategy's indicators have values."""
        members = [
            each for each in self._desk.instrument_list if each.spec.is_member(self._desk.now) and not is_delisted(each)
        ]
        inputs = self.strategy.inputs if self.strategy else None
        if inputs is None or all(inputs.is_warm(each.index) for each in members):
            return {each.name: 0 for each in members}
        needed = inputs.bars_needed()
        return {each.name: needed[each.index] for each in members}

    def snapshot(self) -> bytes:
        """Encode the state. Raises BookError if the strategy declares one that cannot be pickled."""
        return pack((self.strategy and self.strategy.saved(), self.risk_file and self.risk_file.state))

    def restore(self, data: bytes) -> None:
        """Continue from a snapshot under the same settings, once the desk is restored. Raises BookError."""
        with as_book_error(self._file):
            strategy, watched = unpack(data, tuple[SavedStrategy | None, Watched | None])
            if self.strategy and strategy:
                self.strategy.restore(strategy)
                _warn_of_lost_state(self._file, self.strategy.inputs.graph, strategy)
                self.due = self.strategy.inputs.moments.due
        if self.risk_file and watched:
            self.risk_file.state = watched

    def beside(self, desk: Desk) -> CodeHost:
        """Return a host that runs the same function for another desk. It can hand its state on to this one."""
        return CodeHost(desk, self._load, self.strategy.definition if self.strategy else None)

    def continued(self, desk: Desk) -> CodeHost:
        """Return a host for the book's new settings, with the state that still applies. Raises BookError."""
        host = CodeHost(desk, self._load)
        if host.strategy and self.strategy:
            with as_book_error(host._file):
                host.strategy.continue_from(self.strategy)
            host.due = host.strategy.inputs.moments.due
        if host.risk_file and self.risk_file:
            host.risk_file.continue_from(self.risk_file)
        return host


def _warn_of_lost_state(file: str, graph: Graph, saved: SavedStrategy) -> None:
    """Warn of the indicators that an unchanged strategy does not find in its own snapshot.

    An indicator that the strategy imports from another of the user's modules is stored under that module's name and its
    own. The book does not record that module, so it may have been moved since the snapshot.
    """
    saved_keys = {key for instrument in saved.inputs.instruments.values() for key in instrument.values}
    lost = [node.name for key, node in zip(graph.keys, graph.nodes, strict=True) if key not in saved_keys]
    if saved_keys and lost:
        log.warning(
            "%s: these indicators have no saved state and warm up again, probably because their code was moved or"
            " renamed: %s",
            file,
            ", ".join(dict.fromkeys(lost)),
        )
