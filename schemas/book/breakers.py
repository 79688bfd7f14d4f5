"""The table of circuit breakers, which is a book's `breakers` section: a limit with a `BreakerRow` is a breaker."""

from collections.abc import Iterable, Iterator
from typing import Annotated, Literal, NamedTuple

from quorum.schemas.book.settings import Count, Minutes, Percent, Seconds, Section, rows_of, within
from quorum.schemas.events.decisions import Breaker, BreakerResponse, BreakerTripped

Reset = Literal["operator", "day_end", "cooldown"]
Rate = Annotated[float, within(0.0001, 99.9999)]
"""In percent. No rate exceeds 100, so such a limit would never trip."""
BasisPoints = Annotated[float, within(0.0001, 1_000_000)]
Window = Annotated[int, within(1, 1_000)]

EFFECTS: dict[BreakerResponse, str] = {
    "stop": "blocks entries",
    "close": "closes positions and blocks entries",
    "ask": "holds entries for confirmation",
    "alert": "blocks nothing",
}


class BreakerRow(NamedTuple):
    """The definition of one type of circuit breaker: its name, unit and scope, and its default response and reset."""

    name: Breaker
    unit: str
    scope: Literal["book", "instrument"]
    """Whether it measures and blocks the whole book, or each instrument on its own."""
    response: BreakerResponse = "stop"
    reset: Reset = "cooldown"
    measures: Literal["equity", "prices", "silence", "events"] = "events"
    """Where its value comes from. Only if a breaker on `equity` or `prices` is on do the breakers see market data."""
    setting: str = ""
    """Name of the limit, which `BREAKERS` fills in."""


class BreakerSettings(Section, frozen=True, kw_only=True):
    """Circuit breakers, which trip when a loss or another measure passes its limit.

    A tripped breaker blocks entries, closes positions, asks for confirmation or only alerts, depending on its response.
    No breaker blocks an exit or a stop. A breaker whose limit is null is off.
    """

    max_drawdown_pct: Annotated[
        Percent | None, BreakerRow("drawdown", " %", "book", reset="operator", measures="equity")
    ] = None
    """Fall of equity from its peak beyond which the breaker trips, in percent."""
    max_daily_loss_pct: Annotated[
        Percent | None, BreakerRow("daily_loss", " %", "book", reset="day_end", measures="equity")
    ] = None
    """Loss in one day beyond which the breaker trips, in percent of equity. The day starts at the previous close of the
    trading calendar, or at midnight UTC without a calendar."""
    max_rolling_loss_pct: Annotated[
        Percent | None, BreakerRow("rolling_loss", " %", "book", reset="day_end", measures="equity")
    ] = None
    """Fall of equity from its peak of the last 24 hours beyond which the breaker trips, in percent."""
    max_losing_streak: Annotated[Count | None, BreakerRow("losing_streak", "", "book")] = None
    """Number of losing trades in a row that trips the breaker."""
    flash_move_pct: Annotated[Percent | None, BreakerRow("flash_move", " %", "instrument", measures="prices")] = None
    """Price move from one bar's close to the next beyond which the breaker trips, in percent."""
    max_move_pct: Annotated[
        Percent | None, BreakerRow("fast_move", " %", "instrument", response="ask", measures="prices")
    ] = None
    """Price move within `move_window_min` beyond which the breaker trips, in percent. A fall is measured from the
    window's high, and a rise from its low."""
    max_spread_bps: Annotated[BasisPoints | None, BreakerRow("spread", " bps", "instrument", measures="prices")] = None
    """Bid-ask spread above which the breaker trips, in basis points. It works only on data with quotes."""
    max_data_gap_s: Annotated[Seconds | None, BreakerRow("data_gap", " s", "instrument", measures="silence")] = None
    """Time without market data after which the breaker trips, in seconds. Only time in which the market is open
    counts."""
    max_slippage_bps: Annotated[BasisPoints | None, BreakerRow("slippage", " bps", "instrument")] = None
    """Slippage of one fill above which the breaker trips, in basis points. Slippage is measured from the order's
    trigger or limit price, or else from the market price when the order was sent."""
    max_rejected_orders_pct: Annotated[Rate | None, BreakerRow("rejected_orders", " %", "book")] = None
    """Share of rejected orders above which the breaker trips, in percent of the last `rate_window` orders."""
    max_failed_votes: Annotated[Count | None, BreakerRow("model_outage", "", "book")] = None
    """Number of questions in a row without a usable answer from the voters that trips the breaker."""
    max_failed_verdicts_pct: Annotated[Rate | None, BreakerRow("failed_verdicts", " %", "book")] = None
    """Share of failed model answers above which the breaker trips, in percent of the last `rate_window` answers."""
    max_disagreement_pct: Annotated[Rate | None, BreakerRow("disagreement", " %", "book")] = None
    """Share of votes that end in disagreement above which the breaker trips, in percent of the last `rate_window`
    votes."""
    cooldown_min: Minutes = 60
    """How long a breaker stays tripped after the last breach of its limit, in minutes. This applies to breakers whose
    reset is `cooldown`."""
    move_window_min: Minutes = 5
    """Window over which `max_move_pct` is measured, in minutes."""
    rate_window: Window = 20
    """Number of recent orders, answers or votes over which the rates of rejection, failure and disagreement are
    measured."""
    responses: dict[str, BreakerResponse] = {}
    """Overrides what a breaker does when it trips, as in `{drawdown: close}`. `stop` blocks entries, `close` also
    closes positions, `ask` makes entries wait for a person's confirmation, and `alert` only sends an alert."""
    resets: dict[str, Reset] = {}
    """Overrides when a tripped breaker resets, as in `{daily_loss: operator}`. `operator` waits until a person resumes
    the book, `day_end` until the day ends, and `cooldown` until `cooldown_min` has passed."""

    def limit(self, breaker: Breaker) -> float | None:
        """Return a breaker's limit; None if it is off or has none."""
        return getattr(self, BREAKERS[breaker].setting) if breaker in BREAKERS else None

    def uses(self, breakers: Iterable[Breaker]) -> bool:
        """Return whether any of these breakers is on."""
        return any(self.limit(breaker) is not None for breaker in breakers)

    def any_measures(self, source: str) -> bool:
        """Return whether any breaker is on whose `BreakerRow.measures` is `source`."""
        return self.uses(name for name, row in BREAKERS.items() if row.measures == source)

    def response(self, breaker: Breaker) -> BreakerResponse:
        """Return what a breaker does while it is open."""
        return self.responses.get(breaker, BREAKERS[breaker].response) if breaker in BREAKERS else "stop"

    def reset(self, breaker: Breaker) -> Reset | None:
        """Return what ends a tripped breaker: `operator`, `day_end` or `cooldown`.

        Return None for a breaker that has no configurable limit, and so is not in `BREAKERS`.
        """
        return self.resets.get(breaker, BREAKERS[breaker].reset) if breaker in BREAKERS else None

    def contradictions(self) -> Iterator[tuple[str, str]]:
        """Yield each response and reset that names no breaker: the field, and what is wrong with it."""
        settings: dict[str, str] = {breaker: row.setting for breaker, row in BREAKERS.items()}
        for field, chosen in (("responses", self.responses), ("resets", self.resets)):
            for name in chosen:
                if name not in settings:
                    yield (
                        f"breakers.{field}.{name}",
                        f"is not a breaker that can be set; use one of {', '.join(settings)}",
                    )


BREAKERS: dict[Breaker, BreakerRow] = {
    row.name: row._replace(setting=setting) for setting, row in rows_of(BreakerSettings, BreakerRow).items()
}
"""The breakers that a book can set, by name. The others guard the system itself, are always on, and stop the book."""


def measured(trip: BreakerTripped) -> str:
    """Return a tripped breaker's value and limit for a message, such as " at 5.2 % (limit 5 %)".

    Return an empty string if the breaker has no limit, or if the event gives a `reason` of its own.
    """
    row = None if trip.reason else BREAKERS.get(trip.rule)
    return f" at {round(trip.value, 2):g}{row.unit} (limit {trip.limit:g}{row.unit})" if row else ""
