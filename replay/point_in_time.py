"""Point-in-time data for the lookup tools of voting agents, in a backtest and live.

Every row has the time at which it became known, and a lookup drops the later rows before it does anything else. So no
result and no error depends on them. Bars are kept in the shares of their first day, which no later split changes.
"""

import re
import threading
from collections import defaultdict
from collections.abc import Callable, Iterable
from datetime import date
from functools import cache
from itertools import groupby, islice
from math import isfinite, prod
from typing import NamedTuple

import numpy as np

from quorum.agents.ingestion.bar_tables import BarTable
from quorum.agents.ingestion.bars import merge_into_bar
from quorum.agents.policy.authority import Authority
from quorum.agents.state.snapshot import NEVER
from quorum.agents.text.disguise import cleaned
from quorum.archive.reader.archive import open_archive
from quorum.archive.reader.files import Place
from quorum.connectors.documents import keys_of, library_of
from quorum.connectors.models.agent import tools
from quorum.connectors.models.agent.tools import Query, ToolError
from quorum.connectors.models.chat import Json
from quorum.connectors.voters.portfolio import by_symbol
from quorum.display.formats import moment
from quorum.indicators.expressions import series_of
from quorum.ledger.corporate_actions import without_splits
from quorum.market.bars import Candle
from quorum.market.calendar import calendars
from quorum.market.frame import Floats, Frame, Ints
from quorum.runtime.allowance import COMMAND, Allowance
from quorum.schemas.base import MARKET, NS_PER_DAY, NS_PER_S, Event, base_of, by_text_key, text_keys_of
from quorum.schemas.book.book import Book
from quorum.schemas.events.control import HistoryGiven
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.schemas.events.decisions import NewsDiscarded, NewsFlagged, NewsVetted
from quorum.schemas.events.market import MARKET_EVENTS, FundingSettled, SeriesPublished
from quorum.schemas.events.parts import AccountPart
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.schemas.events.verdicts import VerdictRequested
from quorum.schemas.periods import SECTOR, SECTORS, split_period
from quorum.series import bars as b
from quorum.series.columns import column_of
from quorum.series.define import seconds_of
from quorum.series.graph import Graph

REACH_BARS = 1_500
REACH_NS = 30 * NS_PER_DAY
"""Candles and texts go back for the time of so many of the book's bars, and at least this long."""
_PLAIN_NAME = re.compile(r"[\w.-]{1,100}", re.ASCII)
"""A feed chooses the names of its series. A voter without news sees none that could be a sentence."""
_PRICES = ("open", "high", "low", "close", "volume")


class _Text(NamedTuple):
    observed_at: int
    key: str
    source: str
    text: str
    published_at: int


class Known:
    """The point-in-time data that one book's voting agents can look up. Only `lookup` is thread-safe.

    It also acts as a `Log`, through which it receives the news that has passed the filters.
    """

    def __init__(
        self, book: Book, update: Callable[[Known, VerdictRequested], None], allowance: Allowance = COMMAND
    ) -> None:
        """`update` adds what is missing for a request. It is called before each lookup, by one thread at a time.

        `allowance` pays for searches of documents that the user has not agreed to.
        """
        self._book = book
        self._allowance = allowance
        self._update = update
        self._lock = threading.Lock()
        self.reach_ns = max(REACH_NS, REACH_BARS * book.features.bar_s * NS_PER_S)
        self._ids = tuple(each.id for each in book.instruments)
        self._keys = set(by_text_key(self._ids))
        self._authority = Authority()
        self._closing = BarTable(book)
        self._bars: list[list[tuple[Ints, Floats]]] = [[] for _ in self._ids]
        """By instrument, in pieces: when each closed bar became known, and its columns up to TIME."""
        self._splits: dict[tuple[str, int], tuple[str, int, float]] = {}
        self._series: defaultdict[str, list[tuple[int, str, int, float, int]]] = defaultdict(list)
        """By key: when a value became known, its name, its date, the value, and when it was published."""
        self._unvetted: dict[int | str, _Text] = {}
        """By journal position, or by id while they wait for a person or a second source."""
        self._vetted: dict[_Text, int] = {}
        self._by_id: dict[str, _Text] = {}
        self._withheld: dict[_Text, range] = {}
        """The times during which a vetted text was flagged after all."""

    @classmethod
    def archived(cls, book: Book, archive: Place, start_ns: int | None, end_ns: int | None) -> Known:
        """Return the data that voters' tools can look up in a backtest, read from an archive.

        The archive is read at the first lookup, which raises ArchiveError if that fails.
        """

        @cache
        def load(known: Known) -> None:
            whole = open_archive(archive, book, None, end_ns, named_at=start_ns or 0)
            known.read([*whole.corporate_actions(), *whole.series(), *whole.funding()])
            since = max(0, (start_ns or 0) - known.reach_ns)
            for frame in open_archive(archive, book, since, end_ns, named_at=start_ns or 0).frames():
                known._add_frame(frame)

        return cls(book, lambda known, _: load(known))

    # Learning

    def read(self, entries: Iterable[Event]) -> None:
        """Add a book's input events, such as market data and corporate actions, to what tools can look up."""
        for is_market, events in groupby(entries, lambda each: type(each) in MARKET_EVENTS):
            if is_market:
                self._add_frame(Frame.of_events([each for each in events if each.key in self._ids], self._ids))
            else:
                for event in events:
                    self._add(event)

    def _add(self, event: Event) -> None:
        key = event.key
        at = event.occurred_at
        if isinstance(event, CorporateActionTaken) and event.action == "split":
            self._splits.setdefault((key, at // NS_PER_DAY), (key, at, event.per_share))
        elif isinstance(event, SeriesPublished):
            self._series[key].append((event.observed_at, event.name, at, event.reading, event.published_at))
        elif isinstance(event, FundingSettled):
            self._series[key].append((event.observed_at, event.name, at, event.rate, event.observed_at))
        elif isinstance(event, HistoryGiven) and not self._authority.why_refused(self._book, event):
            self._authority.remember(event)
            self._add_history(event)
        else:
            self.journal(event)

    def _add_history(self, given: HistoryGiven) -> None:
        for each in given.readings:
            self._series[each.key].append((each.observed_at, each.name, each.about, each.value, each.observed_at))
        rows = [(x.open, x.high, x.low, x.close, x.volume or 0, x.opened_at // NS_PER_S) for x in given.bars if x.open]
        if rows and given.instrument in self._ids and given.interval_ns == self._book.features.bar_s * NS_PER_S:
            k = self._ids.index(given.instrument)
            bars = np.array(rows, np.float64)
            ends = bars[:, b.TIME].astype(np.int64) * NS_PER_S + given.interval_ns
            self._bars[k].append((np.minimum(ends, given.observed_at), bars * self._shares(k, given.observed_at)))

    def _add_frame(self, frame: Frame) -> None:
        bars = self._closing.add(without_splits(frame, self._splits.values()))
        for k in np.unique(bars[:, b.INSTRUMENT]):
            own = bars[bars[:, b.INSTRUMENT] == k]
            self._bars[int(k)].append((frame.observed_at[own[:, b.ROW].astype(np.int64)], own[:, : b.TIME + 1].copy()))

    def journal(self, event: Event) -> None:
        """Hold a tweet or news item back from lookups until the book's filters pass it. Other events are ignored."""
        if isinstance(event, TweetPosted):
            source = event.author
            text = event.text
        elif isinstance(event, NewsPublished):
            source = event.source
            text = f"{event.title}. {event.text}" if event.text else event.title
        else:
            return
        cut = cleaned(text)[: self._book.text.max_chars]
        self._unvetted[event.seq] = _Text(event.observed_at, event.key, cleaned(source), cut, event.occurred_at)

    def derived(self, event: Event) -> None:
        """Make a text visible to lookups when the book's filters pass it, and hide it if they flag it later.

        A new text is matched by its journal position, because the ids come from the feeds.
        """
        if isinstance(event, NewsFlagged) and event.was_vetted:
            if text := self._by_id.pop(event.cause, None):
                self._withheld[text] = range(event.observed_at, NEVER)
                self._unvetted[event.cause] = text
        elif isinstance(event, NewsVetted | NewsDiscarded | NewsFlagged):
            text = self._unvetted.pop(getattr(event, "text", "") or event.seq, None)
            if text and isinstance(event, NewsVetted):
                self._vetted.setdefault(text, max(event.observed_at, text.observed_at))
                self._by_id[event.text or event.cause] = text
                if event.text and text in self._withheld:
                    self._withheld[text] = range(self._withheld[text].start, event.observed_at)
            elif text and isinstance(event, NewsFlagged) and event.expires_at:
                self._unvetted[event.cause] = text

    def forget(self, before: int) -> None:
        """Drop the bars and texts that were known before a time."""
        self._vetted = {text: at for text, at in self._vetted.items() if at >= before}
        self._by_id = {key: text for key, text in self._by_id.items() if text in self._vetted}
        self._withheld = {text: times for text, times in self._withheld.items() if text in self._vetted}
        self._unvetted = {key: text for key, text in self._unvetted.items() if text.observed_at >= before}
        tables = map(self._table, range(len(self._ids)))
        self._bars = [[(times[times >= before], bars[times >= before])] for times, bars in tables]

    def _table(self, k: int) -> tuple[Ints, Floats]:
        """Join the pieces of an instrument's bars. Of two bars of one period, the first counts."""
        if len(self._bars[k]) != 1:
            pieces = [(np.empty(0, np.int64), np.empty((0, b.TIME + 1))), *self._bars[k]]
            times, bars = (np.concatenate(each) for each in zip(*pieces, strict=True))
            first = np.unique(bars[:, b.TIME], return_index=True)[1]
            self._bars[k] = [(times[first], bars[first])]
        return self._bars[k][0]

    def _shares(self, k: int, now: int) -> Floats:
        """Return the factors that turn the columns of a bar in the shares of `now` into those that are kept."""
        shares = prod(ratio for key, at, ratio in self._splits.values() if key == self._ids[k] and at <= now)
        return np.array([shares] * b.VOLUME + [1 / shares, 1.0])

    # Looking up

    def lookup(self, request: VerdictRequested, query: Query) -> list[Json]:
        """Answer a voter's tool call with rows of data, using only what was known at the time of `request`.

        `query` asks for candles, news, fundamentals, documents or the account. Raises ToolError.
        """
        if isinstance(query, tools.AccountTool):
            return [row for each in by_symbol(request).values() or [request] for row in _account(each)]
        now = request.observed_at
        until = min(now, ((query.until - date(1970, 1, 1)).days + 1) * NS_PER_DAY) if query.until else now
        with self._lock:
            self._update(self, request)
            k = self._index(query.instrument or request.instrument, now)
            match query:
                case tools.CandlesTool():
                    return self._candles(query, k, now, max(until, 0))
                case tools.NewsTool():
                    return self._news(query, self._ids[k], now, until)
                case tools.FundamentalsTool():
                    rows = self._fundamentals(query, self._ids[k], until)
                    voter = self._book.models.get(request.model)
                    return [row for row in rows if (voter and voter.reads_texts) or _PLAIN_NAME.fullmatch(row["name"])]
                case tools.DocumentsTool():
                    return self._documents(query, self._ids[k], max(until, 0))

    def _index(self, name: str, now: int) -> int:
        """Find an instrument. One that is yet to be listed, or to join the universe, does not exist."""

        def exists(k: int) -> bool:
            return self._book.instruments[k].is_member(now) and bool((self._table(k)[0] <= now).any())

        named = (k for k, each in enumerate(self._ids) if name in (each, each.partition("@")[0], base_of(each)))
        for k in filter(exists, named):
            return k
        known = sorted(each for k, each in enumerate(self._ids) if exists(k))
        raise ToolError(f"`instrument` must be one of those with closed candles: {', '.join(known) or 'none yet'}")

    def _candles(self, query: tools.CandlesTool, k: int, now: int, until: int) -> list[Json]:
        bar_s = self._book.features.bar_s
        times, kept = self._table(k)
        try:
            every_s = seconds_of(query.timeframe) if query.timeframe else bar_s
            Graph((), bar_s).timeframe(every_s)
            most = (REACH_BARS if isinstance(query, tools.IndicatorTool) else query.count + 2) * -(-every_s // bar_s)
            bars = kept[(times <= until) & (times >= now - self.reach_ns)][-most:] / self._shares(k, now)
            bars = bars if every_s == bar_s else self._longer(bars, k, every_s)
            names = list(_PRICES)
            values = bars[:, : b.TIME]
            if isinstance(query, tools.IndicatorTool):
                names = ["value"]
                values = column_of(series_of(query.name), bars, every_s)[:, None]
        except (ArithmeticError, TypeError, ValueError) as error:
            raise ToolError(str(error)) from None
        return [
            {"time": moment(int(at) * NS_PER_S), **dict(zip(names, map(_rounded, row), strict=True))}
            for at, row in zip(bars[-query.count :, b.TIME], values[-query.count :], strict=True)
        ]

    def _longer(self, bars: Floats, k: int, every_s: int) -> Floats:
        """Return the closed longer bars that these make, without a first one that lacks its beginning."""
        bar_s = self._book.features.bar_s
        calendar = calendars(self._book)[k]
        forming = None
        closed = list[Candle]()
        for *prices, start in bars.tolist():
            forming, completed = merge_into_bar(
                forming, Candle(int(start), int(start) + bar_s, *prices), calendar, every_s
            )
            closed += completed
        rows = [(x.open, x.high, x.low, x.close, x.volume, x.start) for x in closed if x.start >= bars[0, b.TIME]]
        return np.array(rows).reshape(-1, b.TIME + 1)

    def _news(self, query: tools.NewsTool, instrument: str, now: int, until: int) -> list[Json]:
        others = self._keys - set(text_keys_of(instrument))
        words = query.query.casefold().split()
        found = (
            {"time": moment(each.published_at), "about": each.key, "source": each.source, "text": each.text}
            for each, at in reversed(self._vetted.items())
            if now - self.reach_ns <= at <= until
            and now not in self._withheld.get(each, ())
            and each.key not in others
            and all(word in each.text.casefold() for word in words)
        )
        return list(islice(found, query.count))

    def _fundamentals(self, query: tools.FundamentalsTool, instrument: str, until: int) -> list[Json]:
        by_name: defaultdict[str, dict[int, Json]] = defaultdict(dict)
        values = sorted(self._series[MARKET] + self._series[instrument], key=lambda row: (row[0], row[-1]))
        for at, name, about, value, published_at in values:
            if at <= until and query.name in ("", name, split_period(name)[0]):  # a revision replaces the value
                shown = SECTORS.get(int(value), value) if name == SECTOR else value
                row = {"name": name, "about": moment(about), "known": moment(published_at), "value": shown}
                by_name[name][about] = row
        return [rows[about] for _, rows in sorted(by_name.items()) for about in sorted(rows)[-query.count :]]

    def _documents(self, query: tools.DocumentsTool, instrument: str, until: int) -> list[Json]:
        library = library_of(self._book, self._allowance)
        keys = keys_of(instrument)
        found = library.search(query.query, until, keys, query.count) if library and query.query.strip() else ()
        return [
            {"time": moment(x.observed_at), **{name: cleaned(getattr(x, name)) for name in ("source", "title", "text")}}
            for x in found
        ]


def _account(request: VerdictRequested) -> list[Json]:
    shown = [name for name in AccountPart.__struct_fields__ if name not in ("cites", "observed_at")]
    parts = (part for part in request.prompt if isinstance(part, AccountPart))
    return [{"instrument": request.instrument} | {name: getattr(part, name) for name in shown} for part in parts]


def _rounded(value: float) -> float | None:
    return float(f"{value:.10g}") if isfinite(value) else None
