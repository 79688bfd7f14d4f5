"""The trading state of one instrument of a book."""

from decimal import Decimal
from math import inf

from quorum.agents.policy.rejections import EXPIRING, NO_MEMBER
from quorum.agents.state.breakers import FillMarkup, Restriction, RollingMax, SuspectFill
from quorum.agents.state.goals import Goal, LatestSignals, SignalEnd, Trade
from quorum.agents.state.ingestion import MarketState
from quorum.agents.state.orders import Orders
from quorum.agents.state.risk import Deferral, PendingApprovals
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.corporate_actions import DELISTED
from quorum.ledger.money import ZERO
from quorum.ledger.position import BookedPosition, OpenTrade
from quorum.market.calendar import Calendar, Clock, calendars, clocks, entry_hours
from quorum.schemas.book.book import Book, Instrument


class InstrumentState:
    """The trading state of one instrument: its prices, position, wanted position and orders.

    The annotated attributes are saved in snapshots. The others are derived from the settings.

    Attributes:
        index: Its position among the book's instruments.
        name: Its id, such as `BTC/USD@kraken`.
        spec: Its definition, with its tick size, lot size and multiplier.
        signal: The newest target and vote. All listings of a routed symbol share them.
        listings: The instruments among which its symbol's orders are routed; only itself if they are not.
        primary: The first of the listings, whose bars and votes count.
    """

    # Written by `ingestion`
    market: MarketState

    # Written by `accounts`
    position: BookedPosition
    round_trip: OpenTrade
    filled_at: int

    # Written by `breakers`
    restrictions: dict[str, Restriction]
    breaches: dict[str, float]
    """The breakers that trip at the end of this moment, each with its worst value."""
    fill_markup: FillMarkup
    recent_highs: RollingMax
    """These are the highs of the window in which fast moves are measured."""
    negated_lows: RollingMax
    suspect_fills: list[SuspectFill]
    """These fills were far from the market. Their bar may yet explain them."""

    # Written by `goals`
    goal: Goal
    trade: Trade | None
    signal_end: SignalEnd
    routed_listing_index: int
    """Which of its `listings` has the goal."""

    # Written by `risk`
    deferral: Deferral | None
    pending_approvals: PendingApprovals

    # Written by `orders`
    orders: Orders

    # Written by `instrument`, through the methods that begin with `watch`
    min_quiet_price: float
    """A price from here to `max_quiet_price` calls for no decision until `decide_at_bar_count` bars have closed."""
    max_quiet_price: float
    decide_at_bar_count: int

    # Written by `agenda`
    timer_at: int
    """Time of its next deadline."""

    def __init__(
        self, index: int, spec: Instrument, calendar: Calendar | None, hours: Calendar | None, clock: Clock
    ) -> None:
        """Build the state of an instrument that has no price, position or order yet.

        `calendar` has its market's sessions, or is None if that never closes. `hours` are those in which the book may
        enter, if it limits them. `clock` says where its bars begin and end.
        """
        self.index = index
        self.name = spec.id
        self.spec = spec
        self.calendar = calendar
        self.entry_hours = hours
        self.clock = clock

        # These depend on the rest of the book, so they are set once all its instruments exist.
        self.signal = LatestSignals()
        self.primary = self
        self.listings = [self]
        self.is_routed = False
        self.has_timetable = False

        self.market = MarketState()
        self.position = BookedPosition()
        self.round_trip = OpenTrade()  # the accounts' running totals for the open trade
        self.filled_at = 0

        self.restrictions = {}
        self.breaches = {}
        self.fill_markup = FillMarkup()  # values a fill at its own price until the next market price comes
        # The fast-move breaker keeps two rolling maxima. The lows are negated, so that theirs gives the lowest price.
        self.recent_highs = []
        self.negated_lows = []
        self.suspect_fills = []

        self.goal = Goal()
        self.trade = None  # the open position's stop, take-profit and exit rules
        self.signal_end = SignalEnd()
        self.routed_listing_index = 0
        self.deferral = None
        self.pending_approvals = PendingApprovals()
        self.orders = Orders()

        self.timer_at = NEVER
        self.reset_decision_triggers()

    @property
    def routed_listing(self) -> InstrumentState:
        """The venue listing to which this symbol's orders are currently routed."""
        return self.listings[self.primary.routed_listing_index]

    @property
    def is_shortable(self) -> bool:
        """Whether any listing can be sold short."""
        return self.spec.shortable or any(listing.spec.shortable for listing in self.listings)

    @property
    def is_gone(self) -> bool:
        """Whether it can have no position any more: it has left the universe, was delisted, or expires unrolled."""
        if NO_MEMBER in self.restrictions or DELISTED in self.restrictions:
            return True
        return EXPIRING in self.restrictions and not self.spec.roll_to

    def position_on(self, side: int) -> Decimal:
        """Return the unsigned quantity of the long (`side` 1) or short (-1) position; 0 if there is none."""
        quantity = self.position.quantity * side
        return quantity if quantity > ZERO else ZERO  # noqa: FURB136 - `max` takes twice as long

    def position_with_entries(self, side: int) -> Decimal:
        """Return the unsigned long (`side` 1) or short (-1) quantity if all open entries filled and no exit did."""
        quantity = self.position_on(side)
        for order in self.orders.working.values():
            if order.params.side == side and order.params.role == "entry":
                quantity += order.open_quantity
        return quantity

    def entry_price(self) -> Decimal:
        """Return the open position's average entry price.

        After a futures roll it is shifted by `roll_price_adjustment`, so that the PnL of earlier contracts counts.
        """
        average = self.position.cost / (self.position.quantity * self.spec.multiplier)
        return average + self.trade.roll_price_adjustment if self.trade else average

    # The prices that call for a decision. All others are quiet, and a backtest skips them.

    def reset_decision_triggers(self) -> None:
        """Drop all requests for a decision at a price or a bar. Each decision begins with this, and makes new ones.

        A price from `min_quiet_price` to `max_quiet_price` causes no decision, so that range becomes endless.
        """
        self.min_quiet_price = -inf
        self.max_quiet_price = inf
        self.decide_at_bar_count = NEVER

    def watch_above(self, level: float) -> None:
        """Ask for a decision when the price rises above `level`."""
        self.max_quiet_price = min(self.max_quiet_price, level)

    def watch_below(self, level: float) -> None:
        """Ask for a decision when the price falls below `level`."""
        self.min_quiet_price = max(self.min_quiet_price, level)

    def watch_next_price(self) -> None:
        """Ask for a decision at the next price, whatever it is."""
        self.min_quiet_price = inf  # any price below `min_quiet_price` causes a decision

    def watch_close(self, bars: int) -> None:
        """Ask for a decision once this number of bars has closed, counted from the book's first bar."""
        self.decide_at_bar_count = min(self.decide_at_bar_count, bars)

    def watch_next_close(self) -> None:
        """Ask for a decision when the next bar closes."""
        self.watch_close(self.market.bars + 1)


def instruments_of(book: Book) -> list[InstrumentState]:
    """Return the state of each instrument of a new book, in the book's order."""
    settings = zip(book.instruments, calendars(book), entry_hours(book), clocks(book).values(), strict=True)
    instruments = [
        InstrumentState(index, spec, calendar, hours, clock)
        for index, (spec, calendar, hours, clock) in enumerate(settings)
    ]

    for instrument, listing_indexes in zip(instruments, book.listings, strict=True):
        # A symbol that is routed among venues has one listing at each, and the first one's bars and votes count.
        instrument.listings = [instruments[index] for index in listing_indexes]
        instrument.primary = instrument.listings[0]
        instrument.is_routed = len(listing_indexes) > 1

        # An instrument has a timetable if its settings keep it flat at certain times: always, while it is no member of
        # the universe, near its expiry, or before each close.
        spec = instrument.spec
        is_flat_at_times = spec.kept_flat or spec.member or spec.expiry or book.strategy.flat_before_close_min
        instrument.has_timetable = bool(is_flat_at_times)
    return instruments
