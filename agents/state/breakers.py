"""What the circuit breakers have measured, and the restrictions that are in force. Times are in ns."""

from decimal import Decimal
from typing import Literal, NamedTuple

from msgspec import Struct

from quorum.agents.state.snapshot import NEVER
from quorum.schemas.events.decisions import BreakerResponse

Peaks = list[tuple[int, float]]
"""The values that may still be the highest of a rolling window, each after its slot; see `breakers.windows`."""


class Restriction(Struct, frozen=True):
    """A restriction on one instrument or on the whole book. None holds back an exit or a stop."""

    source: Literal["operator", "breaker", "calendar"]
    response: BreakerResponse
    until: int = NEVER
    last_breach: tuple[int, float] = 0, 0.0
    """If a breaker's limit was broken again while it was open: until when that keeps it open, and the value."""


class Doubt(Struct, frozen=True):
    """A reason why the venue may hold another position than the book, such as a fill that was not booked."""

    key: str
    """The instrument, or the book's name if it may be any."""
    quantity: Decimal | None = None
    """The signed quantity that the book lacks; None if it is unknown."""
    fill: str = ""
    """The id under which the executor may still send a corrected fill."""


class Markup(NamedTuple):
    """How a position is valued while a part of it was bought after its instrument's last price."""

    priced_at: int = 0
    """The time of that price. The markup ends with the next one."""
    multiple: float = 1.0
    """The factor on that price at which the newer part counts at its own fill price."""


class AwaitedBars(Struct):
    """The bars of one instrument to which a live strategy has not responded yet."""

    since: int
    """When the wait began, in ns."""
    bars: list[tuple[int, int]] = []
    """The journal record and the time of the recent ones, oldest first."""
    has_fresh_answer: bool = False
    """Whether a recent bar was answered after the newest had come. That answer counts until the next bar."""


class AwaitedAnswers(Struct):
    """The bars to which a live strategy has not responded yet, and when its response is overdue."""

    bar_seq: int = 0
    """The last journal record that has closed a bar."""
    unanswered: dict[str, AwaitedBars] = {}
    """The instruments whose newest bar has no answer."""
    overdue_at: int = NEVER
    """While a bar has no answer: when the strategy counts as silent."""


class Breakers(Struct):
    """The state of the book-wide circuit breakers: equity and its peaks, failure counts and active restrictions."""

    equity: float
    peak: float
    day_start: float
    day_end: int = 0
    lost_day_end: int = 0
    """End of the last day whose loss has tripped its breaker."""
    floor: float = 0.0
    """Equity below which a breaker trips."""
    units: dict[str, float] = {}
    """By instrument that was active when equity was last added up: what equity gains if its price rises by 1."""
    recent_peaks: Peaks = []
    """Of equity, in the last 24 hours."""
    streaks: dict[str, int] = {}
    """By breaker, the number of losing trades or of failed votes in a row."""
    samples: dict[str, list[bool]] = {}
    """By breaker, whether each of the latest orders, verdicts or votes has gone wrong."""
    breaches: dict[str, float] = {}
    """The breakers that trip at the end of this moment, each with its worst value."""
    restrictions: dict[str, Restriction] = {}
    catching_up_until: int = 0
    """Until then, the journal has only what was observed during an outage."""
    suspended: dict[str, dict[str, Restriction]] = {}
    """By instrument that has left the book, the breakers that were open on it. They open again if it returns."""
    doubts: dict[str, Doubt] = {}
