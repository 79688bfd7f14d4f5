"""Sends a desk's events, and holds back late orders until the desk has read the rest of the journal.

After an outage, the desk derives orders from signals that later records may have replaced. It cannot leave them out,
because its events must follow from the journal. An order past its `place_by` is harmless, since every executor lets it
expire. One that is late but still valid waits here, so that it leaves together with its cancel.
"""

from collections.abc import Iterable

from quorum.schemas.base import Event
from quorum.schemas.events.execution import OrderRequested
from quorum.streams.pace import TICK_NS
from quorum.streams.transports.kafka.publisher import KafkaPublisher

LATE_NS = TICK_NS
"""Age from which an order counts as late. Below it, the desk is as current as the journal's own clock."""


class Outbox:
    """The events of one journal partition on their way to the publisher. They leave in the order in which they came."""

    def __init__(self, publisher: KafkaPublisher) -> None:
        """Start empty. The publisher's clock says how late an order is."""
        self._publisher = publisher
        self._clock = publisher.clock
        self._held: list[Event] = []
        self._valid_until = 0
        """The latest `place_by` among the orders that are held."""

    def send(self, events: Iterable[Event]) -> None:
        """Publish events without waiting for their delivery. From a late order on, hold them until `release`."""
        for event in events:
            if type(event) is OrderRequested and event.observed_at + LATE_NS < self._clock() <= event.place_by:
                self._valid_until = max(self._valid_until, event.place_by)
            if self._valid_until:
                self._held.append(event)
            else:
                self._publisher.send(event)

    @property
    def holds_valid_order(self) -> bool:
        """Whether an order is held that an executor would still place, so that the desk should read on first."""
        return self._valid_until > 0 and self._clock() <= self._valid_until

    def release(self) -> None:
        """Publish the events that are held."""
        held = self._held
        self._held = []
        self._valid_until = 0
        for event in held:
            self._publisher.send(event)
