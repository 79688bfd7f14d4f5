"""An episode: a replay that waits for a policy after each candle.

The policy is hosted like a rule that returns its latest action, so it states targets like any strategy. Sizing, risk,
stops, fills and accounts are the desk's and the simulated exchange's, and nothing here repeats them.
"""

import re
from bisect import bisect_right
from collections.abc import Iterator
from decimal import localcontext
from itertools import chain, pairwise
from typing import Any

import numpy as np
from gymnasium import spaces
from msgspec.structs import replace

from quorum.agents import valuation
from quorum.agents.desk import Desk
from quorum.agents.ingestion import text_window
from quorum.agents.ingestion.bar_tables import BarTable
from quorum.archive.reader.archive import archived_inputs, open_archive
from quorum.ledger.corporate_actions import splits_among, without_splits
from quorum.ledger.money import CONTEXT
from quorum.ledger.position import sign
from quorum.market.frame import Floats, Frame
from quorum.replay.backtest import Backtest, Data
from quorum.replay.settings import Sources
from quorum.reports.measures.halts import Halts
from quorum.runs.log import NoLog
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError, BookError
from quorum.schemas.events.control import Command
from quorum.schemas.events.decisions import NewsDiscarded, NewsFlagged, NewsVetted, TradeRejected
from quorum.schemas.events.execution import OrderRejected
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.texts import NewsPublished, TweetPosted
from quorum.series import bars as b
from quorum.series.define import Bar, rule
from quorum.strategies.host.host import CodeHost

CANDLES = 100
"""Number of candles in an observation."""
Observation = dict[str, Any]
LARGEST = float(np.finfo(np.float32).max)
"""Stands for no bound. Gymnasium warns of infinite ones."""
_BLOCKS = ((0x20, 0x7F), (0xA1, 0x180), (0x2010, 0x2028), (0x20A0, 0x20C0))
CHARACTERS = "\n" + "".join(chr(code) for block in _BLOCKS for code in range(*block))
"""A text space lists its characters. These are Latin letters, digits, punctuation and currency signs."""
_UNLISTED = re.compile(f"[^{re.escape(CHARACTERS)}]")
Info = dict[str, Any]
Step = tuple[Observation, float, bool, bool, Info]


class EpisodeData:
    """The market data of one instrument, which any number of reinforcement-learning episodes share.

    A policy observes it at points numbered 0 to `steps`. Each point is the market event that completes a candle.
    """

    def __init__(self, book: Book, sources: Sources) -> None:
        """Read the archive. Raises QuorumError if it has too few candles, or the book several instruments."""
        if len(book.instruments) != 1:
            raise BookError(f"book {book.name}: a policy trades one instrument; remove the others from `instruments`")
        source = open_archive(sources.archive, book, sources.start_ns, sources.end_ns)
        bar_s = book.features.bar_s
        self._frame = frame = Frame.joined(source.frames(), source.instruments)
        self._inputs = [each for each in archived_inputs(source) if type(each) is not TargetsStated]
        unsplit = without_splits(frame, splits_among(self._inputs))  # as rules and models see prices
        bars = BarTable(book).add(unsplit)
        self._candles = bars[:, : b.VOLUME + 1].copy()
        self._rows = np.append(0, bars[:, b.ROW].astype(np.int64) + 1)
        """Number of rows that it takes to close so many candles."""
        counts = np.flatnonzero(np.diff(self._rows, append=-1))  # after a gap, one row may close two
        self._counts = counts[counts >= CANDLES]
        """Number of closed candles at each point."""
        self.steps = len(self._counts) - 1
        if self.steps < 1:
            raise ArchiveError(
                f"{sources.archive}: has {len(bars)} candles of {bar_s} s, and an episode needs more than {CANDLES};"
                " use a longer period, or set features.bar_s to the length of its bars"
            )

    def candles(self, point: int) -> Floats:
        """Return the OHLCV candles that a policy sees at the observation numbered `point`, oldest first.

        They are a copy, because a NumPy view would give access to later candles.
        """
        count = self._counts.item(point)
        return self._candles[count - CANDLES : count].copy()

    def frames(self, first: int, last: int) -> Iterator[Frame]:
        """Yield the market data of an episode from observation `first` to `last`, as one frame per step.

        The first frame leads up to the first observation. A final one may have the rows after the archive's last
        candle.
        """
        lo, hi = self._span(first, last)
        ends = (self._rows.item(count) for count in self._counts[first : last + 1])
        return (self._frame.cut(start, end) for start, end in pairwise(chain([lo], ends, [hi])) if start < end)

    def inputs(self, first: int, last: int) -> list[Event]:
        """Return the texts, commands and funding rates of an episode from observation `first` to `last`."""
        start, end = (
            bisect_right(self._inputs, self._frame.observed_at.item(row - 1), key=lambda event: event.observed_at)
            for row in self._span(first, last)
        )
        return self._inputs[start if first else 0 : end if last < self.steps else None]

    def _span(self, first: int, last: int) -> tuple[int, int]:
        lo = self._rows.item(self._counts.item(first) - CANDLES) if first else 0
        return lo, self._rows.item(self._counts.item(last)) if last < self.steps else len(self._frame)


def observation_space(book: Book) -> spaces.Dict:
    """Return the Gymnasium space of a policy's observations: candles, sentiment, news and account."""
    return spaces.Dict(
        candles=spaces.Box(0.0, LARGEST, (CANDLES, 5), np.float64),
        sentiment=spaces.Box(np.array([-1.0, 0.0]), np.array([1.0, text_window.MAX_TEXTS]), dtype=np.float64),
        news=spaces.Text(book.text.max_texts * (book.text.max_chars + 1), min_length=0, charset=CHARACTERS),
        account=spaces.Box(-LARGEST, LARGEST, (5,), np.float64),
    )


class Observer:
    """Builds the observations of a reinforcement-learning policy: candles, the account, and the news that a model would
    see.

    Everything but the candles comes from the trading state, which has seen no later data.
    """

    def __init__(self, desk: Desk) -> None:
        """Start without texts."""
        self._desk = desk
        self._capital = float(desk.book.cash)
        self._reader = Desk(desk.book)
        """Keeps the wording of texts, which a desk without voters does not."""

    def apply(self, event: Event) -> None:
        """Update the news that the policy sees from one event: a new tweet or article, or the result of its check."""
        reader = self._reader
        quoted = self._reader.texts.quotable
        reader.now = event.observed_at
        if type(event) is TweetPosted:
            text_window.store_for_prompts(reader, event, event.author, event.text)
        elif type(event) is NewsPublished:
            text_window.store_for_prompts(
                reader, event, event.source, ". ".join(filter(None, (event.title, event.text)))
            )
        elif type(event) is NewsVetted:
            text_window.release_to_voters(reader, event)
        elif type(event) is NewsFlagged and event.was_vetted:
            text_window.withhold_from_prompts(reader.texts, event.cause)
        elif type(event) is NewsDiscarded and quoted and quoted[-1].id == event.cause:
            quoted.pop()

    def observe(self, candles: Floats, wanted: float) -> Observation:
        """Return the present observation. `wanted` is the position that the policy chose last."""
        desk = self._desk
        (instrument,) = self._desk.instrument_list
        self._reader.now = self._desk.now
        count, tone = text_window.count_and_mean_sentiment(desk, instrument.name)
        news = "\n".join(" ".join(text.split()) for text in text_window.newest_texts(self._reader, instrument.name))
        purchase = desk.accounts.purchases.get(instrument.name)
        with localcontext(CONTEXT):
            held = valuation.position_value(desk, instrument)
            cost = (
                purchase.cost_in_book_currency
                if purchase
                else valuation.exchange_rate(desk, instrument) * instrument.position.cost
            )
            amounts = map(float, (held, held - cost, held + valuation.cash(desk)))
        return {
            "candles": candles,
            "sentiment": np.array((tone, count)),
            "news": _UNLISTED.sub("?", news),
            "account": np.array([wanted, sign(instrument.position.quantity), *(x / self._capital for x in amounts)]),
        }


class Episode(Backtest):
    """One reinforcement-learning episode: a backtest that waits after each candle for the policy's next position."""

    def __init__(self, book: Book, market: EpisodeData, first: int, last: int, decision_ns: int) -> None:
        """Warm a new desk up on the candles of the first observation."""

        @rule
        def policy(bar: Bar, last: float) -> float:  # noqa: ARG001 - every rule takes these
            return self._wanted  # the engine asks once the next step has begun

        inputs = market.inputs(first, last)
        data = Data(market.frames(first, last), inputs)
        super().__init__(book, data, sink=NoLog(self._follow), host=lambda desk: CodeHost(desk, strategy=policy))
        self._market = market
        self._point = first
        self._last = last
        self._decision_ns = decision_ns
        self._observer = Observer(self.desk)
        self._halts = Halts()
        self._wanted = 0.0
        self._equity = book.cash
        self._rejected = ""
        self._last_command_at = max((each.observed_at for each in inputs if isinstance(each, Command)), default=0)
        self._running = iter(self)
        self.is_over = False
        next(self._running)

    def step(self, position: float) -> Step:
        """Trade towards a position from -1 to 1, and advance to the next candle.

        Return Gymnasium's `(observation, reward, terminated, truncated, info)`. The reward is the change in equity.
        """
        self._wanted = position
        self._point = self._point + 1
        self._rejected = ""
        next(self._running)
        observation = self.observe()
        now = self.now
        truncated = self._point == self._last
        if truncated:  # as at the end of a replay, fills that are on their way still count
            list(self._running)
        with localcontext(CONTEXT):
            before = self._equity
            self._equity = valuation.equity(self.desk)
        ended = self._why_ended()
        self.is_over = truncated or bool(ended)
        return observation, float(self._equity - before), bool(ended), truncated, self.info(now, ended)

    def observe(self) -> Observation:
        """Return the policy's current observation: candles, sentiment, news and account."""
        return self._observer.observe(self._market.candles(self._point), self._wanted)

    def info(self, now: int, ended: str = "") -> Info:
        """Return Gymnasium's `info`: time, equity, fees, and why the action was rejected or the episode ended."""
        accounts = {"equity": float(self._equity), "fees": float(self.desk.accounts.fees)}
        return {"time_ns": now, **accounts, "rejected": self._rejected, "ended": ended}

    def _apply(self, event: Event) -> None:
        """Hold a target back for the time that the policy takes to decide."""
        if type(event) is TargetsStated and event.observed_at < (at := event.occurred_at + self._decision_ns):
            self._push([replace(event, observed_at=at)])
        else:
            super()._apply(event)

    def _why_ended(self) -> str:
        """Return why no action matters any more, or an empty string. A later command might lift a halt."""
        if self._equity <= 0:
            return "the book has lost all its capital"
        (instrument,) = self.desk.instrument_list
        is_flat = not instrument.position.quantity and not instrument.orders.working
        return self._halts.why_halted if is_flat and self.now > self._last_command_at else ""

    def _follow(self, event: Event) -> None:
        self._observer.apply(event)
        self._halts.apply(event)
        if type(event) is TradeRejected or type(event) is OrderRejected:
            self._rejected = event.reason
