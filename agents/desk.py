"""The `Desk`: all settings and state of one book, and the events that the present journal record has led to.

`agenda` says what to decide on next, and `valuation` what the positions are worth.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import cache
from typing import Any, get_type_hints

import msgspec
from msgspec.structs import replace

from quorum.agents.instrument import InstrumentState, instruments_of
from quorum.agents.policy.authority import Authority
from quorum.agents.policy.setting_changes import limits_with, permitted_changes
from quorum.agents.state.accounts import Accounts, Balance
from quorum.agents.state.breakers import AwaitedAnswers, Breakers
from quorum.agents.state.consensus import Voting
from quorum.agents.state.goals import LatestSignals, ReceivedTarget, TargetWatermarks
from quorum.agents.state.ingestion import LiveBar, Texts
from quorum.agents.state.memory import Memory
from quorum.agents.state.recent_ids import RecentInputs
from quorum.agents.state.risk import RiskState
from quorum.agents.state.rollout import RolloutState
from quorum.agents.state.snapshot import NEVER, pack, unpack
from quorum.ledger.money import ZERO, exact
from quorum.ledger.rates import Rates
from quorum.market.bars import Candle
from quorum.market.frame import Published
from quorum.schemas.alerts.catalog import GivenFact, alert_fields
from quorum.schemas.base import NS_PER_DAY, Event, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.book.risk import NUMERIC_LIMITS
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.migrations.states import lifted_desk
from quorum.schemas.zones import DAY_S

STORED_AS = {
    "awaited_answers": "awaited",
    "target_watermarks": "received",
    "auction_targets": "scheduled",
    "fill_markup": "markup",
    "recent_highs": "highs",
    "negated_lows": "lows",
    "suspect_fills": "doubted_fills",
    "signal_end": "ending",
    "routed_listing_index": "routed_to",
    "recent_inputs": "seen",
    "risk_state": "approval_counts",
    "deferral": "held_back",
    "pending_approvals": "pending",
    "equity_changed_seq": "priced_seq",
    "active_instruments": "active",
    "awaiting_headroom": "waiting",
    "decision_due_at": "due",
    "has_seen_real_executor": "has_outside_executor",
    "min_quiet_price": "quiet_from",
    "max_quiet_price": "quiet_to",
    "decide_at_bar_count": "watched_bar",
}
"""The saved attributes of `Desk` and `InstrumentState` whose names in snapshots differ. Those never change."""
_ATTRIBUTE_OF = {stored: attribute for attribute, stored in STORED_AS.items()}


class Desk:
    """The settings and the whole trading state of one book, which is one account with its strategy and limits.

    The annotated attributes and the instruments are saved in snapshots. Any stage may read them, but each has one
    writer.
    """

    # Written by `step`
    now: int
    seq: int
    cause: str
    """Id of the last journal record other than market data."""
    recent_inputs: RecentInputs
    bars_due_at: int
    """While some bars of this moment are missing: when to look for them again. The timers wait until then."""
    equity_changed_seq: int
    """The last journal record that has changed a price or the accounts."""

    # Written by `ingestion`
    texts: Texts
    live_bar: LiveBar

    # Written by `consensus`
    voting: Voting

    # Written by `rollout`
    rollout: RolloutState

    # Written by `memory`
    memory: Memory

    # Written by `accounts`
    accounts: Accounts

    # Written by `breakers`
    breakers: Breakers
    awaited_answers: AwaitedAnswers

    # Written by `goals`
    target_watermarks: TargetWatermarks
    auction_targets: dict[str, list[ReceivedTarget]]
    """By instrument, the steps of its newest target that wait for an auction, earliest first."""

    # Written by `risk`
    risk_state: RiskState

    # Written by `orders`
    open_entries: dict[str, None]
    """The ids of the working entries of all instruments."""
    has_seen_real_executor: bool
    """Whether a live book's orders go to an executor other than the simulated exchange. That is never taken back."""

    # Written by `commands`
    authority: Authority

    # Written by `desk`, through the methods below
    began_at: int
    """When a live book began; 0 in a backtest."""
    emitted: int
    """Number of events so far. It keeps their ids apart."""
    changed_limits: dict[str, float]
    """The limits that operators have changed, by name."""
    signals: dict[str, LatestSignals]
    """By primary listing. Each instrument's `signal` is one of these."""

    # Written by `agenda`
    active_instruments: dict[str, None]
    """The instruments that have a position or an entry."""
    dirty: dict[str, None]
    """The instruments to decide on at the end of this moment."""
    awaiting_headroom: dict[str, None]
    """The instruments whose entries need headroom that others may free."""
    postponed: dict[str, None]
    """The instruments that wait for bars or for an answer from outside. Each decision takes them up again."""
    timers: list[tuple[int, str]]
    """A heap of pairs: when a timer rings, and its instrument's name, which is empty for the whole book."""
    decision_due_at: int
    """Time of the next clock event that the desk needs. It is `now` while something is undecided."""

    def __init__(self, book: Book, began_at: int = 0) -> None:
        """Build a new book's desk. `began_at` is when a live book began, in ns, and 0 for a backtest."""
        self.book = book
        self.began_at = began_at
        self.is_live = began_at > 0
        self.rates = Rates(book)
        self.bar_s = book.features.bar_s
        self.bars_per_day = max(1, DAY_S // self.bar_s)

        self.instrument_list = instruments_of(book)
        """The instruments in the book's order. Decisions follow the order of their names instead."""
        self.instruments = {instrument.name: instrument for instrument in self.instrument_list}
        self.instrument_ids = tuple(self.instruments)
        self.predecessors = {future.spec.roll_to: future for future in self.instrument_list if future.spec.roll_to}
        """By the id of a future: the earlier contract that is rolled into it."""

        # The daily limits can follow a market's trading day only if all traded instruments share its calendar.
        traded = [instrument for instrument in self.instrument_list if instrument.spec.traded]
        calendars = {instrument.calendar for instrument in traded}
        self._shared_calendar = traded[0].calendar if len(calendars) == 1 else None

        self._set_feature_flags()

        self.events: list[Event] = []
        """What the journal record that is being applied has led to so far."""
        self.closed_bars: Sequence[Candle] = ()
        """The bars that it has closed, if it came through `step`."""
        self.series: Mapping[str, Published] = {}
        """An archive's series. Like its market data, a backtest reads them without writing them into the log."""

        # Caches
        self.cached_equity = ZERO
        self.equity_cached_at_seq = 0
        self.last_awaited_index = 0
        """The instrument whose live bar was last found missing. The next search for one starts there."""
        self._cached_equal_share_pct = 0.0
        self._equal_share_cached_at = -1
        self._cache: dict[object, Any] = {}
        self._author = f"{book.name}/desk"

        self._start_state()

    def _set_feature_flags(self) -> None:
        """Work out once which features the book uses. `step` tests these at each price, to skip the unused ones."""
        book = self.book
        model_names = book.asked
        self.has_voters = bool(model_names)
        self.keeps_trades = book.keeps_trades
        """Whether closed trades are remembered, so that a new entry can be compared with similar ones."""
        self.exits_in_use = book.exits.in_use
        self.uses_atr = bool(book.strategy.stop_atr or book.strategy.take_profit_atr)
        reads_indicators = self.uses_atr or self.has_voters or self.keeps_trades or self.exits_in_use
        self.computes_indicators = bool(self.is_live or reads_indicators or book.risk.sizing != "fixed_fraction")
        """Whether indicators are computed. A live book always computes them, because its settings may change."""
        self.expects_strategy_reply_per_bar = self.is_live and book.strategy.is_hosted
        """Whether the strategy must reply to every bar. A backtest leaves out the replies that change nothing."""
        self.watches_losses = book.breakers.any_measures("equity")
        self.has_price_breakers = book.breakers.any_measures("prices")

    def _start_state(self) -> None:
        """Set the saved attributes to those of a new book."""
        book = self.book
        self.now = 0
        self.seq = 0
        self.cause = ""
        self.recent_inputs = RecentInputs()
        self.bars_due_at = 0
        self.equity_changed_seq = 0
        self.emitted = 0

        cash = float(book.cash)
        self.texts = Texts()
        self.live_bar = LiveBar()
        self.has_late_bars = False
        """Whether any bar has arrived after its end, as live bars do. It mirrors `live_bar`, which is slower."""
        self.voting = Voting()
        self.rollout = RolloutState()
        self.memory = Memory()
        self.accounts = Accounts(book.cash, balances=dict.fromkeys(self.rates.foreign.values(), Balance()))
        self.breakers = Breakers(equity=cash, peak_equity=cash, day_start_equity=cash)
        self.awaited_answers = AwaitedAnswers()
        self.target_watermarks = TargetWatermarks()
        self.auction_targets = {}
        self.risk_state = RiskState()
        self.open_entries = {}
        self.has_seen_real_executor = False
        self.authority = Authority()  # checks the signatures of operators' commands

        self.signals = {}
        self._share_signals()
        self.changed_limits = {}
        self._use_limits(self.changed_limits)
        self.active_instruments = {}
        self.awaiting_headroom = {}
        self.postponed = {}  # the instruments that wait for bars or for an answer from outside

        # The first clock event decides on every instrument.
        self.dirty = dict.fromkeys(self.instruments)
        self.timers = [(0, "")]  # one timer that is due at once, for the whole book and so without an instrument's name
        self.decision_due_at = NEVER

    def _share_signals(self) -> None:
        """Give all listings of a symbol the same signals, and drop those of the symbols that have left the book."""
        previous_signals = self.signals
        self.signals = {}
        for instrument in self.instrument_list:
            primary = instrument.primary
            instrument.signal = previous_signals.get(primary.name, primary.signal)
            self.signals[primary.name] = instrument.signal

    # Settings

    def change_limits(self, changes: dict[str, float]) -> None:
        """Set the risk limits to those of the book's settings, overridden by `changes`: values by limit's name.

        Raises ValidationError, and changes nothing, if an override is not allowed.
        """
        self._use_limits(changes)
        self.changed_limits = changes

    def _use_limits(self, changes: dict[str, float]) -> None:
        """Put the book's limits with an operator's `changes` into force, and drop what was cached from the old ones."""
        self.limits = limits_with(self.book.risk, changes) if changes else self.book.risk
        numbers = {name: getattr(self.limits, name) for name in NUMERIC_LIMITS}
        self.decimal_limits = {name: exact(value) for name, value in numbers.items() if value is not None}
        """The numeric limits that are set, by name, as decimals for exact comparisons with money."""
        self._cache.clear()

    def order_pct(self) -> float:
        """Return the size of a full position, in percent of equity.

        By default it is an equal share per instrument, which an operator may lower but not raise.
        """
        # `book.risk` has the limits of the settings, and `limits` has them with the operators' changes.
        if self.book.risk.order_pct and self.limits.order_pct:
            return self.limits.order_pct

        # The number of symbols changes with the universe, so the share is worked out again at each new time.
        if self._equal_share_cached_at != self.now:
            self._equal_share_cached_at = self.now
            self._cached_equal_share_pct = self.book.equal_share_pct(self.now)
        return min(self._cached_equal_share_pct, self.limits.order_pct or 100.0)

    def cached[T](self, build: Callable[[Desk], T]) -> T:
        """Return `build(self)`, cached until the risk limits change. It is for values computed from the settings."""
        if build not in self._cache:
            self._cache[build] = build(self)
        value: T = self._cache[build]
        return value

    # Events

    def clear_output(self) -> None:
        """Forget the events and the closed bars of the last journal record, before the next one is applied."""
        self.events = []
        self.closed_bars = ()

    def emit[E: Event](self, kind: type[E], /, key: str, cause: str, **fields: Any) -> E:  # noqa: ANN401
        """Create an event of the class `kind` at the current time, append it to the output `events`, and return it.

        `key` is its instrument or book, and `cause` is the id of the event that led to it.
        """
        self.emitted += 1
        fields["id"] = derived_id(cause, self._author, self.emitted)
        fields["key"] = key
        fields["occurred_at"] = self.now
        fields["observed_at"] = self.now
        fields["book"] = self.book.name
        fields["seq"] = self.seq
        fields["cause"] = cause
        event = kind(**fields)
        self.events.append(event)
        return event

    def publish[E: Event](self, draft: E, id: str = "") -> E:
        """Copy `draft` with an id and the current time and cause, append it to the output `events`, and return it."""
        self.emitted += 1
        event = replace(
            draft,
            id=id or derived_id(self.cause, self._author, self.emitted),
            occurred_at=self.now,
            observed_at=self.now,
            book=self.book.name,
            seq=self.seq,
            cause=self.cause,
        )
        self.events.append(event)
        return event

    def refuse(self, code: str, /, **facts: GivenFact) -> None:
        """Emit an alert that the input being processed, such as a command, is refused."""
        self.emit(AlertRaised, self.book.name, self.cause, refuses=self.cause, **alert_fields(code, **facts))

    def alert(self, code: str, key: str = "", /, **facts: GivenFact) -> None:
        """Emit an alert about the instrument `key`, or about the book. `schemas.alerts` has a row for each code."""
        self.emit(AlertRaised, key or self.book.name, self.cause, **alert_fields(code, **facts))

    # Queries

    @property
    def is_backtest_without_late_bars(self) -> bool:
        """Whether this is a backtest in which every bar so far has arrived exactly at its end."""
        return not (self.is_live or self.has_late_bars)

    @property
    def is_simulated(self) -> bool:
        """Whether the simulated exchange executes the book's orders. It fills only when prices come."""
        if not self.is_live:
            return True
        has_broker_accounts = bool(self.book.accounts)  # without one, a live book trades on paper
        return not (self.has_seen_real_executor or has_broker_accounts)

    @property
    def needs_regular_decisions(self) -> bool:
        """Whether the book must decide at every equity mark, and after every fill, even if it seems to be at rest."""
        has_risk_file = self.book.risk.code is not None
        if self.has_voters or has_risk_file or not self.is_backtest_without_late_bars:
            return True
        # Any other book does only while an instrument's decision, or the check of a price in a text, is pending.
        return bool(self.postponed or self.texts.unchecked_price_claims)

    def day_end(self, after: int = 0) -> int:
        """Return when the day of the daily limits ends: at the close if all markets share it, else at midnight UTC.

        That is the first such time after now, or after `after`, in ns.
        """
        after = after or self.now
        if self._shared_calendar:
            return self._shared_calendar.next_close(after)
        return (after // NS_PER_DAY + 1) * NS_PER_DAY

    def restriction_on(self, instrument: InstrumentState, *responses: str) -> str:
        """Return the name of a restriction on an instrument that has one of these responses, or an empty string.

        Restrictions come from breakers, operators and the calendar. Their responses are `stop` (block entries),
        `close`, `ask` (for confirmation) and `alert`.
        """
        if self.breakers.restrictions or instrument.restrictions:
            for name, restriction in (self.breakers.restrictions | instrument.restrictions).items():
                if restriction.response in responses:
                    return name
        return _breaker_at_other_venue(instrument, responses) if instrument.is_routed else ""

    # Snapshots

    def snapshot(self) -> bytes:
        """Encode the whole state. Equal states encode to equal bytes."""
        state_by_key: dict[str, Desk | InstrumentState] = {"": self, **self.instruments}
        return pack({key: _saved_attributes(desk_or_instrument) for key, desk_or_instrument in state_by_key.items()})

    def restore(self, data: bytes) -> None:
        """Load the trading state from the output of `snapshot`.

        This does not adapt the state to changed settings; `settings.with_new_settings` does that.
        """
        for key, saved_attributes in unpack(lifted_desk(data), dict[str, dict[str, msgspec.Raw]]).items():
            # The key "" has the state of the whole book, and the other keys are instruments.
            desk_or_instrument = self.instruments.get(key) if key else self
            if desk_or_instrument is None:
                continue  # new settings have removed the instrument
            for stored_name, encoded_value in saved_attributes.items():
                attribute = _ATTRIBUTE_OF.get(stored_name, stored_name)
                setattr(desk_or_instrument, attribute, unpack(encoded_value, _state_types()[attribute]))

        # What is not saved follows from what is.
        self.is_live = self.began_at > 0
        self.has_late_bars = self.live_bar.ended_at > 0  # only a bar that arrived after its end is kept there
        self.cached_equity = ZERO
        self.equity_cached_at_seq = 0
        self._share_signals()
        # An operator's changes of limits apply only as far as the present settings permit them.
        self._use_limits(permitted_changes(self.book.risk, self.changed_limits))


def _saved_attributes(desk_or_instrument: Desk | InstrumentState) -> dict[str, object]:
    """Return the values of the annotated attributes, by their names in a snapshot."""
    return {
        STORED_AS.get(name, name): getattr(desk_or_instrument, name)
        for name in type(desk_or_instrument).__annotations__
    }


def _breaker_at_other_venue(instrument: InstrumentState, responses: tuple[str, ...]) -> str:
    """Return the name of a breaker at another venue of a routed symbol that has one of these responses, or "".

    A breaker that only stops entries concerns its venue alone. Any other, such as one that closes or asks, covers a
    symbol at all its venues, so that routing is no way around it.
    """
    other_listings = (listing for listing in instrument.listings if listing is not instrument)
    for listing in other_listings:
        for name, restriction in listing.restrictions.items():
            covers_symbol = restriction.source == "breaker" and restriction.response != "stop"
            if covers_symbol and restriction.response in responses:
                return name
    return ""


@cache
def _state_types() -> dict[str, Any]:
    """Return the type of each saved attribute of `Desk` and `InstrumentState`, by name."""
    return get_type_hints(Desk) | get_type_hints(InstrumentState)
