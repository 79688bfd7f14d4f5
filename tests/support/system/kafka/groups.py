"""Consumer groups: sessions, static members, and cooperative, sticky assignment.

A partition moves only after its owner has released it or lost its session. An owner that has lost it does not know yet.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from quorum.schemas.base import NS_PER_S
from tests.support.system.kernel import Kernel, Process

PartitionId = tuple[str, int]
"""A topic and a partition."""


@dataclass(eq=False)
class Member:
    process: Process
    instance: str
    """Name of a static member; empty for a dynamic one."""
    session_s: float
    places: list[PartitionId]
    """What it has subscribed to."""
    notify: Callable[[], None]
    """Tells the client, with its next heartbeat, that something has changed."""
    target: dict[PartitionId, None] = field(default_factory=dict)
    heard_at: int = 0
    is_closed: bool = False
    is_replaced: bool = False
    """Whether another client has joined with its instance name."""


class Group:
    def __init__(self, kernel: Kernel, name: str) -> None:
        self._kernel = kernel
        self.name = name
        self.members: list[Member] = []
        self.owners: dict[PartitionId, Member] = {}
        self.offsets: dict[PartitionId, int] = {}
        self.commits: list[tuple[int, dict[PartitionId, int]]] = []
        """Every commit, with its time."""

    def join(self, member: Member) -> None:
        member.heard_at = self._kernel.now
        for old in [each for each in self.members if member.instance and each.instance == member.instance]:
            self._kernel.counts["static member took its partitions back"] += 1
            old.is_replaced = True
            member.target = old.target
            self._remove(old)
        self.members.append(member)
        self._assign()

    def leave(self, member: Member) -> None:
        if member in self.members:
            self._remove(member)
            self._assign()

    def release(self, member: Member, places: Iterable[PartitionId]) -> None:
        for place in places:
            if self.owners.get(place) is member:
                del self.owners[place]
        for each in self.members:
            each.notify()

    def take(self, member: Member) -> list[PartitionId]:
        """Return the partitions that are meant for a member and free, and make it their owner."""
        free = [place for place in member.target if place not in self.owners] if member in self.members else []
        self.owners |= dict.fromkeys(free, member)
        return free

    def commit(self, member: Member, offsets: dict[PartitionId, int]) -> None:
        if member in self.members:
            self.offsets |= offsets
            self.commits.append((self._kernel.now, offsets))

    def check_sessions(self, *, is_down: bool) -> None:
        """Remove the members whose heartbeats have stopped. A coordinator that was down starts all sessions anew."""
        now = self._kernel.now
        for member in list(self.members):
            process = member.process
            is_silent = member.is_closed or process.is_dead or max(process.paused_until, process.cut_until) > now
            if is_down or not is_silent:
                member.heard_at = now
            elif now - member.heard_at > member.session_s * NS_PER_S:
                state = "session expired" if process.is_dead or member.is_closed else "zombie lost its partitions"
                self._kernel.note("kafka", f"group {self.name} drops {process.name}", state)
                self.leave(member)

    def _remove(self, member: Member) -> None:
        self.members.remove(member)
        self.owners = {place: owner for place, owner in self.owners.items() if owner is not member}
        member.notify()

    def _assign(self) -> None:
        """Balance the partitions, and move as few as possible."""
        if not self.members:
            return
        places = self.members[0].places
        taken = {place for member in self.members for place in member.target}
        free = [place for place in places if place not in taken]
        self._kernel.rng.shuffle(free)
        share, extra = divmod(len(places), len(self.members))
        ranked = sorted(self.members, key=lambda member: -len(member.target))
        for rank, member in enumerate(ranked):
            held = list(member.target)
            size = share + (rank < extra)
            self._kernel.rng.shuffle(held)
            free = held + free
            member.target = dict.fromkeys(free[:size])
            free = free[size:]
            member.notify()
