"""The one place that assembles a backtest from a book, its data, verdicts, a venue and a sink for the events.

Replays, sweeps, experiments, what-ifs, audits, voter earnings and Gymnasium differ only in what they pass here.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, cast

from quorum.agents.consensus.chart import PromptDataNeeds
from quorum.agents.desk import Desk
from quorum.agents.settings import new_desk
from quorum.agents.state.snapshot import NEVER
from quorum.archive.reader.archive import Archive, archived_inputs
from quorum.archive.reader.row_tally import RowTally
from quorum.market.frame import BAR, QUOTE, TRADE, Frame, Published
from quorum.replay.cassette.gateway import ReplayGateway
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.replay.engine import Engine
from quorum.replay.exchange.simulated import SimulatedExchange
from quorum.replay.foresight.history import TargetHistory
from quorum.replay.foresight.verdict import check_of, may_foresee
from quorum.replay.lead_in import ClosedTrades, alone
from quorum.replay.ports import Exchange, Gateway, Strategy
from quorum.runs.log import JOURNAL, Log, NoLog
from quorum.runs.look_ahead import LookAheadCheck
from quorum.runs.rundir import RunDir
from quorum.runtime.garbage_collection import gc_paused
from quorum.schemas.base import NS_PER_S, Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.documents import PassagesRequested, PassagesRetrieved
from quorum.schemas.events.targets import TargetsStated
from quorum.series.quoted import QUOTED
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.published import require_series, stored_series
from quorum.strategies.host.strategy import StrategyHost
from quorum.strategies.library import followed_signal

if TYPE_CHECKING:
    from quorum.replay.warm_up import Past


class Data(NamedTuple):
    """The input data of a backtest, such as prices and news."""

    frames: Iterable[Frame]
    inputs: Iterable[Event] = ()
    """Texts, commands and funding rates, sorted by `observed_at`."""
    past: Past | None = None
    """Earlier market data on which indicators warm up. With None, they start cold."""
    passages: Path | None = None
    """A run whose journal stands in for the book's documents."""
    archive: Archive | None = None
    """Where the frames and inputs come from, so that they can be read twice without being kept in memory."""

    @classmethod
    def streamed(
        cls, book: Book, archive: Archive, past: Past, passages: Path | None = None, tally: RowTally | None = None
    ) -> Data:
        """Return an archive's data for one backtest, which reads it as it goes. `tally` counts the inputs."""
        inputs = tally.counting(archived_inputs(archive)) if tally else archived_inputs(archive)
        return cls(_frames(archive, book.features.bar_s), inputs, past, passages, archive)


def _frames(archive: Archive, bar_s: int) -> Iterator[Frame]:
    """Yield an archive's frames. Raises as `check_bars` does."""
    for n, frame in enumerate(archive.frames()):
        if n == 0:
            check_bars(archive.root, chain((frame,), archive.frames()), bar_s)
        yield frame


def check_bars(place: object, frames: Iterable[Frame], bar_s: int) -> None:
    """Raise ArchiveError if bars of `bar_s` seconds cannot be built from the market data, as from longer bars.

    The data passes if it has trades, or bars whose length divides `bar_s`, or if its first frame has no bars. `place`
    names the archive in the error message.
    """
    lengths_s = set[float]()
    for frame in frames:  # the first years may have only bars of other lengths
        lengths_s.update((frame.values[frame.kind == BAR, 5] / NS_PER_S).tolist())
        if not lengths_s or any(bar_s % length == 0 for length in lengths_s) or TRADE in frame.kind:
            return
    if found := ", ".join(f"{length:g} s" for length in sorted(lengths_s)):
        raise ArchiveError(
            f"{place}: its bars last {found}, but features.bar_s is {bar_s};"
            " set it to the length of the bars, or a multiple of it"
        )


class Backtest(Engine):
    """A backtest that its caller advances. Iterating replays the data, and yields each frame when it is done."""

    def __init__(
        self,
        book: Book,
        data: Data,
        verdicts: Gateway | None = None,
        venue: Exchange | None = None,
        sink: Log | None = None,
        *,
        host: Callable[[Desk], Strategy] = CodeHost,
    ) -> None:
        """Build the desk and warm it up. Raises QuorumError if the book's code or the earlier data is unusable.

        By default no voter is asked, the venue is simulated as the book describes it, and events are only counted.
        `host` returns what states the targets; by default it runs the book's files.
        """
        desk = new_desk(book)
        strategy = host(desk)
        self.warmed = data.past.warm(desk, strategy) if data.past else False
        """Whether the earlier data sufficed to warm the indicators."""
        if data.past and isinstance(strategy, CodeHost) and strategy.strategy:
            _lead_in(strategy.strategy, data.past, strategy.beside)
        self.earlier_texts = data.past.vet_texts(desk) if data.past else []
        """Texts from before the start, each followed by the decisions on it. They are not logged."""
        verdicts = ReplayGateway(book, RecordedVerdicts(), {}) if verdicts is None else verdicts
        venue = SimulatedExchange(book) if venue is None else venue
        super().__init__(desk, strategy, venue, verdicts, NoLog() if sink is None else sink)
        self._data = data
        self._published: dict[str, Published] = {}
        reader = _reader(strategy)
        self._history = TargetHistory(desk) if reader and may_foresee(book) else None
        if data.passages and book.retrieves:
            self.retrieve = _journaled_passages(data.passages)

    def __iter__(self) -> Iterator[Frame]:
        """Replay the data. Raises StoppedError if an agent fails."""
        self.foresee()
        frames, inputs, *_ = self._data
        try:
            for frame in self.run(self._with_series(frames), inputs):
                if self._history:
                    self._history.add_prices(frame)
                yield frame
        finally:
            if isinstance(inputs, Generator):  # prices may end before the texts do
                inputs.close()

    def _apply(self, event: Event) -> None:
        if type(event) is TargetsStated and self._history:
            self._history.add_targets(event)
        super()._apply(event)

    def look_ahead(self, zone: str = "") -> LookAheadCheck | None:
        """Test the targets so far for foresight; None if no strategy was run. `zone` is that of the user's frames."""
        reader = _reader(self.strategy)
        return check_of(self.desk.book, reader, self._history, zone) if reader else None

    def foresee(self) -> None:
        """Compute a vectorized strategy's signals for all data at once. Raises QuorumError if it looks ahead."""
        reader = _reader(self.strategy)
        data = self._data
        if not (reader and reader.columns) or reader.columns.foreseen:
            return
        if data.archive:
            reader.columns.foresee(self._with_series(data.archive.frames()), data.archive.corporate_actions())
        else:
            self._data = data = data._replace(frames=list(data.frames), inputs=list(data.inputs))
            reader.columns.foresee(
                self._with_series(data.frames), [x for x in data.inputs if type(x) is CorporateActionTaken]
            )

    def _with_series(self, frames: Iterable[Frame]) -> Iterator[Frame]:
        """Yield the frames. Raises ArchiveError unless they come with the series that the book reads."""
        reader = _reader(self.strategy)
        names = (*self.desk.cached(PromptDataNeeds).series, *(reader.inputs.graph.series if reader else ()))
        unquoted = [name for name in names if name in QUOTED]
        for n, frame in enumerate(frames):
            if reader and not n:
                require_series(reader.inputs.graph, reader.inputs.read, frame)
            if unquoted and QUOTE in frame.kind:
                unquoted = []
            for name in names:
                if name not in QUOTED and not any(name in series for series in stored_series(frame)):
                    raise ArchiveError(
                        f"the archive has no series {name!r} for the prompt; run `quorum import series FILE`"
                    )
            self._published = {name: frame.series[name] for name in names if name in frame.series}
            yield frame
        if unquoted:
            raise ArchiveError(
                f"the archive has no quotes for the series {unquoted[0]!r}; run `quorum import ticks FILE`"
            )

    @property
    def series_read(self) -> list[str]:
        """The names of the archive's series that the strategy or the prompts read."""
        return list(self._published)

    def first_signal_at(self) -> int:
        """Return when the strategy had warmed up or gave its first signal, in ns; 0 if it never did, or was not run."""
        if signal := self._published.get(followed_signal(self.desk.book.strategy.code)):
            return int(signal.observed_at.min(initial=NEVER))  # its rule reads 0 before that
        reader = self.strategy.strategy if isinstance(self.strategy, CodeHost) else None
        return reader.first_signal_at if reader else 0

    def ended_series(self) -> Iterator[tuple[str, int]]:
        """Yield the name and last publication time, in ns, of each data series that seems to have stopped.

        That is a series without a value for over twice its longest earlier gap, and for over two of the book's bars.
        """
        end = min(self.now, self._ends_at)  # after the data, the clock runs on to the last mark of equity
        for name, rows in sorted(self._published.items()):
            times = rows.observed_at[rows.observed_at <= end]
            pause = int((times[1:] - times[:-1]).max(initial=0))
            if pause and end - times[-1] > 2 * max(pause, self.desk.book.features.bar_s * NS_PER_S):
                yield name, int(times[-1])

    def missed_series(self) -> dict[str, int]:
        """Return the data series that published a value just too late for a rebalance, before any market opened.

        Each name maps to the time of the first such rebalance, in ns.
        """
        reader = _reader(self.strategy)
        return reader.inputs.published.missed if reader else {}

    def doubted_columns(self) -> list[str]:
        """Return the names of the warnings about a vectorized strategy's output, sorted.

        `weights` means that its weights look like signals. `history` means that it fails on the limited history that it
        gets live. The name of a level, such as `stop`, means that its value changed during a trade without effect.
        """
        reader = _reader(self.strategy)
        return sorted(reader.columns.doubted) if reader and reader.columns else []

    def complete(self) -> None:
        """Replay all the data, with garbage collection paused."""
        with gc_paused():
            for _ in self:
                pass


def _reader(strategy: Strategy) -> StrategyHost | None:
    """Return what runs the book's rule or portfolio, if it has one and its code runs."""
    return strategy.strategy if isinstance(strategy, CodeHost) else None


def _lead_in(reader: StrategyHost, past: Past, host: Callable[[Desk], Strategy]) -> None:
    """Trade a strategy on the data before the start, and let `reader` go on from there. Raises as a backtest does."""
    earlier = None
    for stretch in past.lead_ins(reader):
        closed = ClosedTrades()
        data = Data(stretch.frames(), stretch.actions, stretch.past)
        run = Backtest(alone(reader.inputs.desk.book), data, sink=NoLog(closed.follow), host=host)
        earlier = cast("StrategyHost", _reader(run.strategy))
        if earlier.columns:
            earlier.columns.is_tested = False  # the backtest itself tests these rows for look-ahead
        run.complete()
        if closed.settle(earlier):
            break
    if earlier:
        reader.follow_lead_in(earlier)


def _journaled_passages(run: Path) -> Callable[[PassagesRequested], Event]:
    """Return what answers a search as a run's journal does. One that the run did not make finds nothing."""
    found = {(x.key, x.question): x.passages for x in RunDir(run).events(JOURNAL, PassagesRetrieved)}
    return lambda request: request.answer(request.observed_at, found.get((request.key, request.question), ()))


def backtest(
    book: Book, data: Data, verdicts: Gateway | None = None, venue: Exchange | None = None, sink: Log | None = None
) -> Backtest:
    """Replay a book to the end of its data, and return the finished backtest. Raises QuorumError."""
    run = Backtest(book, data, verdicts, venue, sink)
    run.complete()
    return run
