"""What a replay needs besides the desk: an exchange, a model gateway and a clock, each behind a protocol."""

from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from quorum.agents.instrument import InstrumentState
from quorum.market.bars import Candle
from quorum.market.frame import Frame
from quorum.replay.exchange.watch import Watch
from quorum.schemas.base import Event
from quorum.schemas.events.corporate_actions import CorporateActionApplied
from quorum.schemas.events.execution import CancelRequested, OrderRequested
from quorum.schemas.events.market import FundingSettled
from quorum.schemas.events.verdicts import VerdictRequested


class Gateway(Protocol):
    """Answers questions, from recorded verdicts or by calling voters. An answer depends only on its question."""

    def answer(self, request: VerdictRequested) -> Event:
        """Return the verdict, stamped with the time at which it is observed."""


class Strategy(Protocol):
    """The interface through which a backtest runs the user's strategy and risk file.

    See `strategies.host.host.CodeHost`.
    """

    due: int

    def answer(
        self, closed: list[tuple[InstrumentState, Candle]], now: int, journal: Callable[[Event], None], /
    ) -> None:
        """Run the strategy on bars that closed together (none at a timeout), and pass its targets to `journal`."""

    def follow(self, entry: Event, events: Sequence[Event], /) -> Iterable[Event]:
        """Pass an input such as a fill to the user's code. Return its warnings and risk-check results, to be logged."""

    def snapshot(self) -> bytes:
        """Return the encoded state."""

    def restore(self, data: bytes) -> None:
        """Restore the state from a `snapshot`."""


class Exchange(Protocol):
    """Executes orders against market data. See `replay.exchange.simulated`."""

    due: int
    watch: Watch
    """Times and prices that could affect a working order."""

    @property
    def lacking_data(self) -> dict[str, object]:
        """Where the simulation lacked market data or had to delay orders, for the run's warnings."""

    @property
    def doubt(self) -> float:
        """How much more all fills would have cost under pessimistic assumptions about their prices."""

    def submit(self, order: OrderRequested) -> list[Event]:
        """Place an order and return the resulting events."""

    def cancel(self, request: CancelRequested) -> list[Event]:
        """Cancel an order and return the resulting events."""

    def preview(self, frame: Frame) -> None:
        """Prepare `watch` for the rows of a frame. It affects no order."""

    def next_touch(self, frame: Frame, lo: int, hi: int) -> int:
        """Return the first row in [lo, hi) that may affect a working order, or `hi`."""

    def absorb(self, frame: Frame, lo: int, hi: int) -> None:
        """Record the market data in rows [lo, hi) without matching orders. The rows must not affect any order."""

    def on_row(self, frame: Frame, row: int) -> list[Event]:
        """Process one row and return the resulting order events."""

    @property
    def holds_bars(self) -> bool:
        """Whether purchases, or the check of an account that may be ruined, wait for other instruments' bars."""

    def release_bars(self, now: int) -> list[Event]:
        """Stop waiting for other instruments' bars, and return the order events of the bars that were held."""

    def on_opens(self, rows: Iterable[tuple[Frame, int]], now: int, until: int) -> list[Event]:
        """Fill market orders at the opens of simultaneous bars, before they have closed, and return the events.

        A bar that opens after `until` is left out. Times are in ns.
        """

    def on_funding(self, rate: FundingSettled) -> list[Event]:
        """Return the payment that a funding rate causes, if any."""

    def on_action(self, action: CorporateActionApplied) -> list[Event]:
        """Follow a corporate action, and return the resulting order events."""

    def on_time(self, now: int) -> list[Event]:
        """Return the events that are due by `now`, in ns, without new market data, such as cancels and expiries."""

    def snapshot(self) -> bytes:
        """Return the encoded state."""

    def restore(self, data: bytes) -> None:
        """Restore the state from a `snapshot`."""


class Pacer(Protocol):
    """Slows a replay down to a multiple of real time."""

    def horizon(self, now: int) -> int:
        """Wait until wall time has caught up with the replay's time `now`.

        Return the time up to which the replay may run.
        """
