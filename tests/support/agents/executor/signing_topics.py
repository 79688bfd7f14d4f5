"""The topics of a `World`, with the copies and signatures that an executor writes on Kafka."""

from collections.abc import Sequence

from quorum.schemas.base import Event
from quorum.streams.workers.executor.request_copies import ADVICE
from quorum.streams.workers.executor.signatures import FORGED, Signer
from quorum.streams.workers.executor.topics import history_of
from tests.support.agents.executor.world import Topics


class SigningTopics(Topics):
    """Reads and writes as `FencedLog` does."""

    signer = Signer("x", "secret")

    def read(self) -> list[Event]:
        found = history_of(self.world.orders, self.world.fills, 0, self.world.engine.clock(), self.signer)
        self.copier = found.pending_backups("x")
        self.world.fills += self.signer.signed(each for each in found.unreported if each.advice in (ADVICE, FORGED))
        return found.events

    def append(self, events: Sequence[Event]) -> None:
        self.copier.queue(self.world.orders[: self.world._submitted])
        super().append(self.signer.signed([*self.copier.take_copies(self.world.engine.clock()), *events]))
