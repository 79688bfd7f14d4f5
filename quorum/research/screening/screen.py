"""Screens one book: computes what its strategy wants, and trades that in floats."""

from collections.abc import Sequence
from typing import cast

import msgspec
import numpy as np

from quorum.agents.desk import Desk
from quorum.archive.reader.archive import Archive
from quorum.market.frame import Floats, Frame
from quorum.replay.backtest import Data
from quorum.replay.foresight.glance import is_suspect
from quorum.replay.foresight.history import Tables, Wanted
from quorum.replay.foresight.verdict import foretold_by, may_foresee, zone_for
from quorum.research.screening import targets
from quorum.research.screening.account import ScreenResult
from quorum.research.screening.allow_list import NeedsEngineError, trades_as_portfolio
from quorum.research.screening.answers import ColumnAnswers, RuleAnswers, ScreenedAnswers
from quorum.research.screening.market import ScreenedBars
from quorum.research.screening.one_instrument import OneInstrument
from quorum.research.screening.portfolio import ScreenedPortfolio
from quorum.schemas.book.book import Book
from quorum.schemas.events.corporate_actions import CorporateActionTaken
from quorum.series.define import Definition
from quorum.series.portfolio import PortfolioDefinition
from quorum.strategies.columns.answers import Answer
from quorum.strategies.columns.rows import StoredBars
from quorum.strategies.host.columns import ALL, ColumnsCaller
from quorum.strategies.host.host import CodeHost
from quorum.strategies.host.published import require_series
from quorum.strategies.host.strategy import StrategyHost
from quorum.strategies.library import FOLLOWERS, built_in_name, followed_signal, followed_suffix

TOLERANCE_PCT = PortfolioDefinition.tolerance_pct
"""That of a portfolio which states none, such as `follow_weights`."""


class Screen:
    """Screens many books on the same data, and keeps what the next book is likely to need again."""

    def __init__(self, data: Data, zone: str = "") -> None:
        """Take data that is in memory, and the time zone of the user's frames. Nothing is computed yet."""
        self._zone = zone
        self._data = data
        self._frames = cast("Sequence[Frame]", data.frames)
        self._market: tuple[bytes, ScreenedBars | str] = b"", ""
        self._tables: tuple[object, dict[int, StoredBars]] = None, {}
        self._atrs: tuple[object, list[float]] = None, []
        self._earlier: dict[Archive, Screen] = {}
        """The screens of the lead-ins, by their data."""

    def market_of(self, book: Book) -> ScreenedBars:
        """Return the tables of the market as a book sees them. Raises NeedsEngineError."""
        volumes = [each.has_volume for each in book.instruments]
        key = msgspec.json.encode((book.features.bar_s, book.mark_every_min, volumes))
        if key != self._market[0]:
            try:
                self._market = key, ScreenedBars(book, self._frames, self._data.inputs)
            except NeedsEngineError as error:
                self._market = key, str(error)
        if isinstance(self._market[1], str):
            raise NeedsEngineError(self._market[1])
        return self._market[1]

    def trade(self, book: Book) -> ScreenResult:
        """Screen a book that `check_allowed` accepts. Raises NeedsEngineError, or what its strategy raises."""
        market = self.market_of(book)
        if trades_as_portfolio(book):
            wanted = self._targets(book, market)
            self._check_foresight(book, market, wanted.stated())
            return _begun(ScreenedPortfolio(book, market, wanted).run(), market, wanted.first_row)

        answers: ScreenedAnswers
        if _follows(book, "signal"):
            answers = ColumnAnswers(book, market, {"position": _signal(book, market)[:, 0]})
        else:
            host = self._host(book)
            answers = self._answers(book, market, host)
            self._lead_in(book, host, answers)
        account = self._account(book, market, answers)
        result = account.run()
        self._check_foresight(book, market, account.stated())
        return _begun(result, market, answers.first_row)

    def _check_foresight(self, book: Book, market: ScreenedBars, wanted: Wanted) -> None:
        """Raise NeedsEngineError if the targets foretell the prices. Only the engine refuses a run."""
        if may_foresee(book):
            tables = Tables(market.local_starts(zone_for(book, self._zone)), market.closes, wanted)
            if is_suspect(tables) and foretold_by(tables):
                raise NeedsEngineError("the strategy seems to know later prices")

    def _account(self, book: Book, market: ScreenedBars, answers: ScreenedAnswers) -> OneInstrument:
        if not (book.strategy.stop_atr or book.strategy.take_profit_atr):
            return OneInstrument(book, market, answers, ())
        if self._atrs[0] != (market, book.features):
            desk = Desk(book)
            if self._data.past:
                self._data.past.warm_desk(desk)
            self._atrs = (market, book.features), market.average_ranges(desk)
        return OneInstrument(book, market, answers, self._atrs[1])

    def _lead_in(self, book: Book, host: StrategyHost, answers: ScreenedAnswers) -> None:
        """Screen a book on the data before the start, and let `answers` go on from there."""
        for stretch in self._data.past.lead_ins(host) if self._data.past else ():
            if stretch.archive not in self._earlier:
                self._earlier[stretch.archive] = Screen(Data(list(stretch.frames()), stretch.actions, stretch.past))
            earlier, account = self._earlier[stretch.archive].traded_as_lead_in(book, host.definition)
            answers.follow_lead_in(earlier, account.as_entry())
            if account.is_settled:
                return

    def traded_as_lead_in(self, book: Book, strategy: Definition) -> tuple[ScreenedAnswers, OneInstrument]:
        """Screen a book with one instrument, and return its strategy and its account as they are at the end."""
        market = self.market_of(book)
        answers = self._answers(book, market, self._host(book, strategy))
        account = self._account(book, market, answers)
        account.run()
        return answers, account

    def _answers(self, book: Book, market: ScreenedBars, host: StrategyHost) -> ScreenedAnswers:
        if host.columns:
            columns = self._columns(host.columns, market)[0]
            return ColumnAnswers(book, market, columns)
        if self._data.past:
            self._data.past.warm_inputs(host.inputs)
        return RuleAnswers(book, market, host)

    def _targets(self, book: Book, market: ScreenedBars) -> targets.Targets:
        if _follows(book, "signal"):
            return targets.of_signals(book, market, _signal(book, market))
        if _follows(book, "weights"):
            return targets.of_published_weights(book, market, _suffix(book), TOLERANCE_PCT)

        columns = self._host(book).columns
        if columns is None:
            raise NeedsEngineError("strategy.rule trades a portfolio bar by bar, and not from columns")
        found = self._columns(columns, market)
        if columns.definition.weights:
            missing = np.zeros(len(market))
            weights = np.column_stack([found[ALL].get(symbol, missing) for symbol in columns.symbols])
            rows = np.flatnonzero(~np.isnan(weights).any(axis=1))
            return targets.of_weights(book, rows, weights[rows], TOLERANCE_PCT)
        if any(answer.keys() != {"position"} for answer in found.values()):
            raise NeedsEngineError("strategy.rule returns more than positions for several instruments")
        return targets.of_signals(book, market, np.column_stack([each["position"] for each in found.values()]))

    def _host(self, book: Book, loaded: Definition | None = None) -> StrategyHost:
        """Load a book's strategy beside a desk that never trades."""
        desk = Desk(book)
        desk.series = self._frames[0].series
        host = cast("StrategyHost", CodeHost(desk, strategy=loaded).strategy)
        require_series(host.inputs.graph, host.inputs.read, self._frames[0])
        return host

    def _columns(self, columns: ColumnsCaller, market: ScreenedBars) -> dict[int, Answer]:
        """Return a vectorized strategy's output by instrument, or for `ALL`, with a value or NaN for each row."""
        inputs = columns.inputs
        key = inputs.desk.book.strategy.code, inputs.graph.keys, inputs.bars_of_history, self._market[0]
        if key != self._tables[0]:
            if self._data.past:
                self._data.past.warm_inputs(inputs)
            actions = [each for each in self._data.inputs if type(each) is CorporateActionTaken]
            self._tables = key, columns.tables(self._frames, actions)

        found = {}
        for k, table in self._tables[1].items():
            answer = columns.untested_answer(table) if len(table.times) else {"position": np.empty(0)}
            found[k] = _by_row(answer, table, market, starts_with_latest=k == ALL)
        return found


def _begun(result: ScreenResult, market: ScreenedBars, first_row: int | None) -> ScreenResult:
    return result if first_row is None else result._replace(first_signal_at=market.times.item(first_row))


def _follows(book: Book, kind: str) -> bool:
    return book.strategy.code is not None and built_in_name(book.strategy.code) == FOLLOWERS[kind]


def _signal(book: Book, market: ScreenedBars) -> Floats:
    return market.series(followed_signal(book.strategy.code), np.nan)


def _suffix(book: Book) -> str:
    return followed_suffix(book.strategy.code) if book.strategy.code else ""


def _by_row(answer: Answer, table: StoredBars, market: ScreenedBars, *, starts_with_latest: bool) -> Answer:
    """Move an answer from its table's rows to the market's. A portfolio starts with its latest weights from before."""
    places = table.times.searchsorted(market.starts)
    has_row = np.append(table.times, -1)[places] == market.starts
    places[~has_row] = -1
    if starts_with_latest and has_row[0]:
        stated = np.flatnonzero(~np.isnan(next(iter(answer.values()))[: places[0] + 1]))
        places[0] = stated[-1] if len(stated) else -1
    return {name: np.append(column, np.nan)[places] for name, column in answer.items()}
