"""Finds in a session what a backtest never meets: downtime, faulty candles and refused orders."""

from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import Literal

import msgspec
import numpy as np

from quorum.market.frame import BAR, Frame
from quorum.research.gap.session import LiveSession
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.events.control import BacklogFound
from quorum.schemas.events.execution import NO_POWER, OrderCanceled, OrderRejected, why_declined
from quorum.schemas.events.operations import AlertRaised
from quorum.schemas.migrations.codes import code_of

Kind = Literal["downtime", "late candles", "missing candle", "revised candle", "refused order", "missed entry"]
LATE_NS = NS_PER_MIN
"""Delay from which a candle is late. A book waits no longer for one."""
SAME_PRICE = 1e-6
"""Relative difference that a source's rounding may cause."""


class Incident(msgspec.Struct, frozen=True):
    """A disturbance of a live session, such as downtime. Its start and end are in ns, and equal for a single moment."""

    kind: Kind
    start: int
    end: int
    instrument: str = ""
    detail: str = ""


def incidents(session: LiveSession, reference: Frame | None) -> list[Incident]:
    """List a live session's disturbances by time. Missing or revised candles are found only with `reference` data."""
    downtimes = [Incident("downtime", each.observed_at, each.until) for each in session.journaled(BacklogFound)]
    found = [*downtimes, *_of_orders(session)]
    for name in session.instruments:
        bars = _bars(session.market.frame, name)
        found += _late(session, name, bars, downtimes)
        if bars and reference is not None:
            found += _against(name, session.market.frame, bars, reference)
    return sorted(found, key=attrgetter("start"))


def _bars(frame: Frame, name: str) -> dict[int, int]:
    """Return the row of each of an instrument's bars, by its opening time."""
    rows = np.flatnonzero((frame.kind == BAR) & (frame.instrument == frame.instruments.index(name)))
    return dict(zip(frame.number[rows].tolist(), rows.tolist(), strict=True))


def _late(session: LiveSession, name: str, bars: dict[int, int], downtimes: Sequence[Incident]) -> list[Incident]:
    """Return the spans in which the running book has waited for candles."""
    frame = session.market.frame
    spans = list[Incident]()
    for row in bars.values():
        due = max(frame.occurred_at.item(row), session.start)
        came = frame.observed_at.item(row)
        if came - due > LATE_NS:
            due = max([due, *(each.end for each in downtimes if each.start - LATE_NS <= due)])
        if came - due > LATE_NS:
            start = spans.pop().start if spans and due <= spans[-1].end else due
            spans.append(Incident("late candles", start, came, name))
    return spans


def _against(name: str, live: Frame, bars: dict[int, int], reference: Frame) -> Iterator[Incident]:
    first = min(bars)
    last = max(bars)
    for opened, row in _bars(reference, name).items():
        at = reference.occurred_at.item(row)
        values = reference.values[row]
        if values[5] != live.values[bars[first], 5]:  # of another length
            continue
        if opened not in bars:
            if first < opened < last:
                yield Incident("missing candle", at, at, name)
        elif changed := [
            f"{field} {ours:.10g} became {theirs:.10g}"
            for field, ours, theirs in zip(
                ("open", "high", "low", "close"), live.values[bars[opened]], values, strict=False
            )
            if abs(ours - theirs) > SAME_PRICE * abs(theirs)
        ]:
            yield Incident("revised candle", at, at, name, ", ".join(changed))


def _of_orders(session: LiveSession) -> Iterator[Incident]:
    for entry in session.entries:
        if isinstance(entry, OrderRejected) or (
            isinstance(entry, OrderCanceled) and (entry.reason == NO_POWER or why_declined(entry.reason) is not None)
        ):
            yield Incident("refused order", entry.observed_at, entry.observed_at, entry.key, entry.reason)
    for alert in session.derived(AlertRaised):
        if code_of(alert) == "entry_missed":
            yield Incident("missed entry", alert.observed_at, alert.observed_at, detail=alert.text)
