"""Says which journal records cannot make a live strategy answer, so that its worker may let those gather.

Every record still reaches the strategy, in order. A mistake here can delay an answer, but cannot change it.
"""

import msgspec

from quorum.agents.desk import Desk
from quorum.agents.ingestion.prices import times_within_bar
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.events.control import ClockTicked
from quorum.schemas.events.market import QuoteTicked, TradeTicked

LEAD_NS = 100 * NS_PER_MS
"""An idle period ends this much early, so that the gathered records do not delay the one that needs an answer."""


class _Timing(msgspec.Struct, gc=False):
    """The fields of a journal record that tell whether it can close a bar or end a wait."""

    type: str
    key: str
    occurred_at: int
    observed_at: int


_decode_timings = msgspec.json.Decoder(_Timing).decode_lines


class IdlePeriod(msgspec.Struct, frozen=True):
    """The ticks and clock events for which a strategy has nothing to do. By default there are none."""

    until: int = 0
    """The journal time at which the period ends for all records."""
    trades_until: dict[str, int] = {}
    quotes_until: dict[str, int] = {}
    """By instrument, the `occurred_at` from which a trade or a quote may close a bar."""
    covers_clock: bool = False

    def covers(self, lines: bytes) -> bool:
        """Return whether all these encoded journal records are in the period. Raises DecodeError for other bytes."""
        return self.until > 0 and all(map(self._covers_record, _decode_timings(lines)))

    def _covers_record(self, record: _Timing) -> bool:
        if record.observed_at + LEAD_NS >= self.until:
            return False
        if record.type == TradeTicked.__name__:
            return record.occurred_at + LEAD_NS < self.trades_until.get(record.key, 0)
        if record.type == QuoteTicked.__name__:
            return record.occurred_at + LEAD_NS < self.quotes_until.get(record.key, 0)
        return self.covers_clock and record.type == ClockTicked.__name__


def idle_period(desk: Desk, due: int) -> IdlePeriod:
    """Return the idle period of a desk's strategy, which has work at the time `due` even if no bar closes."""
    # Answers that a backlog has held back are published at its end.
    if desk.now < desk.breakers.catching_up_until:
        due = min(due, desk.breakers.catching_up_until)

    trades_until: dict[str, int] = {}
    quotes_until: dict[str, int] = {}
    for name, instrument in desk.instruments.items():
        _, trades_until[name], quotes_until[name] = times_within_bar(instrument, desk.bar_s)

    # At any clock event, the desk may decide on an entry that a risk file must check.
    return IdlePeriod(due, trades_until, quotes_until, covers_clock=desk.book.risk.code is None)
