"""Keeps a live strategy's target positions until they appear in the book's journal.

Each answer contains every target that the journal has not shown yet. So the newest answer replaces all earlier ones,
and it depends only on the journal, not on which answers were published, lost or repeated.
"""

from collections.abc import Iterable

from msgspec import Struct

from quorum.agents.desk import Desk
from quorum.agents.goals.adoption import with_inherited_levels
from quorum.agents.goals.missed import MISSED, would_open
from quorum.agents.goals.sources import without_side
from quorum.ledger.position import sign
from quorum.schemas.events.targets import Leg, Target, TargetsStated, Unit

MAX_UNCONFIRMED = 10_000
"""Number of answers that are kept to be compared with the journal."""


class Statements(Struct):
    """The target positions that a live strategy has sent, kept until the book's journal confirms them."""

    newest: dict[str, tuple[int, Target]] = {}
    """By instrument: the journal record after which its target was stated, and that target."""
    unsent: dict[str, int] = {}
    """The instruments whose target the journal lacks, each with the journal record from which answers contain it."""
    ahead: dict[str, tuple[int, Target]] = {}
    """Like `newest`, for an unsent trade at the market after which the strategy has only stated legs that wait for a
    price. Those keep whatever is held, so they cannot replace it."""
    unconfirmed: dict[int, tuple[Target, ...]] = {}
    """The targets of each answer, by the journal record that it saw."""
    missed: dict[str, list[tuple[int, int]]] = {}
    """By instrument, the entries at the market that were withdrawn while they were unsent. Each has the journal records
    after which it was stated and withdrawn."""
    unit: Unit = "fraction"
    tolerance_pct: float | None = None

    def add(self, desk: Desk, stated: TargetsStated) -> None:
        """Queue the strategy's changed target positions for publishing."""
        self.unit = stated.unit
        self.tolerance_pct = stated.tolerance_pct
        for target in stated.targets:
            name = target.instrument
            unsent_seq, unsent = self.newest[name] if name in self.unsent else (0, None)
            if unsent and self._hides_entry(desk, unsent, target):
                self.missed.setdefault(name, []).append((unsent_seq, stated.saw))

            # A target that only waits for a price cannot replace an unsent trade at the market, so both are sent.
            if _trades_now(target):
                self.ahead.pop(name, None)
            elif unsent and _trades_now(unsent):
                self.ahead[name] = (unsent_seq, unsent)

            merged = with_inherited_levels(unsent, target) if unsent else target
            self.newest[name] = (stated.saw, merged)
            self.unsent[name] = stated.saw

    def _hides_entry(self, desk: Desk, unsent: Target, target: Target) -> bool:
        """Return whether replacing the `unsent` target with `target` hides a withdrawn entry from the desk.

        Either the entry is in `unsent` and never reaches the desk, or the desk has yet to make it and `unsent` was what
        withdrew it.
        """
        known = desk.instruments[target.instrument].routed_listing.goal.target
        if _withdraws_entry(desk, unsent, target):
            return True
        if known is None or target.instrument in self.missed:
            return False
        return _withdraws_entry(desk, known, unsent) and not _withdraws_entry(desk, known, target)

    def answer(self, desk: Desk) -> TargetsStated:
        """Return the event to publish, with all target positions that the journal has not yet confirmed."""
        book = desk.book.name
        names = sorted(self.unsent.keys() & desk.instruments.keys())
        targets = tuple(_unless_ended(desk, seq, target) for seq, target in self._of(names))

        self.unconfirmed[desk.seq] = targets
        if len(self.unconfirmed) > MAX_UNCONFIRMED:
            del self.unconfirmed[next(iter(self.unconfirmed))]
        return TargetsStated(
            id=f"{book}/targets/{desk.seq}/{desk.now}",  # a restored journal uses its numbers again
            key=book,
            book=book,
            occurred_at=desk.now,
            observed_at=desk.now,
            saw=desk.seq,
            targets=targets,
            unit=self.unit if targets else "fraction",
            tolerance_pct=self.tolerance_pct if targets else None,
        )

    def _of(self, names: Iterable[str]) -> list[tuple[int, Target]]:
        """Return the targets to send for these instruments, each with the journal record after which it was stated."""
        return [each for name in names for each in (self.ahead.get(name), self.newest[name]) if each]

    def confirm(self, journaled: TargetsStated) -> list[str]:
        """Compare journaled targets with ours. Return the instruments that differ, and queue ours for them again.

        Reasons are not compared: they show indicators, whose last digits may differ between machines.
        """
        own = self.unconfirmed.get(journaled.saw)
        if own is None:
            names = (name for name, seq in self.unsent.items() if seq <= journaled.saw)
            own = tuple(target for _, target in self._of(names))

        ours = _without_reasons(own)
        theirs = _without_reasons(journaled.targets)
        is_same_unit = (journaled.unit, journaled.tolerance_pct) == (self.unit, self.tolerance_pct)
        differing = sorted({name for name, *_ in (ours ^ theirs if is_same_unit else ours | theirs)})

        # What was stated up to the record that the answer saw is now settled, unless it differs.
        self.unconfirmed = {saw: each for saw, each in self.unconfirmed.items() if saw > journaled.saw}
        self.unsent = {name: seq for name, seq in self.unsent.items() if seq > journaled.saw}
        self.ahead = {name: (seq, target) for name, (seq, target) in self.ahead.items() if seq > journaled.saw}
        self.unsent |= {name: journaled.seq for name in differing if name in self.newest}
        return differing

    def take_missed(self, saw: int) -> str:
        """Return a warning about entry signals that were withdrawn before the book could act on them, or "".

        Only withdrawals up to the journal's sequence number `saw` count. They are then forgotten, so each is reported
        once.
        """
        counts = {name: sum(withdrawn <= saw for _, withdrawn in own) for name, own in self.missed.items()}
        later = {
            name: [(stated, withdrawn) for stated, withdrawn in own if stated > saw]
            for name, own in self.missed.items()
        }
        self.missed = {name: own for name, own in later.items() if own}

        names = ", ".join(name if count == 1 else f"{name} ({count} times)" for name, count in counts.items() if count)
        return names and f"{MISSED}, because its signal came and went before the book could act: {names}"


def _without_reasons(targets: Iterable[Target]) -> set[tuple[str, tuple[Leg, ...], int, float | None]]:
    return {(each.instrument, each.legs, each.until, each.full_quantity) for each in targets}


def _withdraws_entry(desk: Desk, before: Target, target: Target) -> bool:
    """Return whether `target` leaves a side on which the target `before` would open a position at the market."""
    side = next((sign(leg.size) for leg in before.legs if not (leg.limit or leg.trigger)), 0)
    has_left = side != 0 and _trades_now(target) and all(leg.size * side <= 0.0 for leg in target.legs)
    return has_left and would_open(desk, desk.instruments[target.instrument].routed_listing, side)


def _trades_now(target: Target) -> bool:
    return any(not leg.waits for leg in target.legs)


def _unless_ended(desk: Desk, seq: int, target: Target) -> Target:
    """Return a target without a side that has ended since `seq`. The desk would take it for a new signal."""
    ending = desk.instruments[target.instrument].routed_listing.signal_end
    return without_side(target, ending.side) if ending.seq > seq else target
