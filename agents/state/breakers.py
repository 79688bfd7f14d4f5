"""What the circuit breakers have measured, and the restrictions that are in force. Times are in ns."""

from decimal import Decimal
from typing import Literal, NamedTuple

from msgspec import Struct, field

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.events.decisions import BreakerResponse

RollingMax = list[tuple[int, float]]
"""The values that may yet be a rolling window's maximum, as (time slot, value), highest first; see `windows.py`."""


class RepeatedBreach(NamedTuple):
    """A breach of a breaker's limit while that breaker was already open."""

    open_until: int = 0
    """The breach keeps the breaker open until this time."""
    value: float = 0.0


class Restriction(Struct, frozen=True):
    """A restriction on one instrument or on the whole book. No restriction blocks an exit or a stop."""

    source: Literal["operator", "breaker", "calendar"]
    response: BreakerResponse
    until: int = NEVER
    repeated_breach: RepeatedBreach = field(default=RepeatedBreach(), name="last_breach")


class PositionDoubt(Struct, frozen=True):
    """A reason why the venue may hold another position than the book, such as a fill that was not booked."""

    key: str
    """This is the instrument, or the book's name if it may be any."""
    quantity: Decimal | None = None
    """The book lacks this signed quantity. It is None if unknown."""
    fill_id: str = field(default="", name="fill")
    """The executor may still send a corrected fill under this id."""


class SuspectFill(NamedTuple):
    """A fill whose price was far from the market. Later market data may yet explain it."""

    filled_at: int
    price: float


class FillMarkup(NamedTuple):
    """How a position is valued while some of it has filled after its instrument's last price."""

    priced_at: int = 0
    """This is the time of that last price."""
    multiple: float = 1.0
    """At this multiple of the last price, the newly filled quantity counts at its fill price."""
    new_share: float = 0.0
    """This is the newly filled quantity's share of the position."""
    filled_at: int = 0
    """The markup ends with the first price from this time on."""


class UnpricedFill(NamedTuple):
    """A fill that may be newer than the prices that the book has seen."""

    filled_at: int
    instrument: str
    quantity: Decimal
    """It is negative for a sale."""
    price: float


class Watermark(Struct):
    """The market's time, while a command or a fill has moved the book's clock past it; see `market_time.py`."""

    at: int
    """The book has seen the prices up to this time."""
    until: int
    """The backlog of prices ends here."""
    early_fills: list[UnpricedFill] = []
    """These fills are booked, but happened after `at`. The oldest comes first."""
    restarted_breakers: list[str] = []
    """An operator has had these loss breakers measure afresh, from the equity at the time `restart_at`."""
    restart_at: int = NEVER


class ClosedBar(NamedTuple):
    """The journal record that has closed a bar, and the book's time then."""

    seq: int
    closed_at: int


class AwaitedBars(Struct):
    """The bars of one instrument that a live strategy has not answered yet."""

    waiting_since: int = field(name="since")
    bars: list[ClosedBar] = []
    """Only the recent bars are kept, oldest first."""
    is_recent_bar_answered: bool = field(default=False, name="has_fresh_answer")
    """This is set if a recent bar was answered after the newest had come. That answer counts until the next bar."""


class AwaitedAnswers(Struct):
    """The bars that a live strategy has not answered yet, and when its answer is overdue."""

    bar_seq: int = 0
    """This is the last journal record that has closed a bar."""
    unanswered: dict[str, AwaitedBars] = {}
    """This has the instruments whose newest bar has no answer."""
    overdue_at: int = NEVER
    """The strategy counts as silent from this time. It is NEVER while no timeout runs."""


class Breakers(Struct):
    """The state of the book-wide circuit breakers: equity and its peaks, failure counts and active restrictions."""

    equity: float
    """This is a running estimate in floats, which each price updates."""
    peak_equity: float = field(name="peak")
    day_start_equity: float = field(name="day_start")
    day_end: int = 0
    tripped_day_end: int = field(default=0, name="lost_day_end")
    """This is the end of the last day whose loss has tripped the daily breaker."""
    equity_trip_threshold: float = field(default=0.0, name="floor")
    """A loss breaker trips if equity falls below this."""
    equity_per_point: dict[str, float] = field(default_factory=dict, name="units")
    """This has, by active instrument, what equity gains if its price rises by 1."""
    recent_peaks: RollingMax = []
    """These are the peaks of equity in the last 24 hours."""
    streaks: dict[str, int] = {}
    """This has, by breaker, the number of losing trades or of failed votes in a row."""
    recent_outcomes: dict[str, list[bool]] = field(default_factory=dict, name="samples")
    """This has, by breaker, True for each of the latest orders, verdicts or votes that has gone wrong."""
    breaches: dict[str, float] = {}
    """These breakers trip at the end of this moment, each with its worst value."""
    restrictions: dict[str, Restriction] = {}
    catching_up_until: int = 0
    """Until this time, the journal has only the backlog of an outage."""
    watermark: Watermark | None = None
    """It is None while the market's time is that of the book's clock."""
    suspended: dict[str, dict[str, Restriction]] = {}
    """This has, by instrument that has left the book, its open breakers. They open again if it returns."""
    position_doubts: dict[str, PositionDoubt] = field(default_factory=dict, name="doubts")

    def market_time(self, now: int) -> int:
        """Return the time up to which the book has seen the market, if its clock shows `now`."""
        return self.watermark.at if self.watermark else now
