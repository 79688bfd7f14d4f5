"""Runs one replay of the chain, from the session's first moment to its last.

`replay.engine` cannot do this: it has fixed settings, its own clock, and a fixed order for simultaneous events.
For a plain backtest, the two are tested to make the same profit.
"""

from __future__ import annotations

from collections.abc import Iterable
from heapq import heappop, heappush
from itertools import count

import numpy as np
from msgspec.structs import replace

from quorum.agents.common.snapshot import NEVER
from quorum.agents.desk import Desk
from quorum.agents.frame import Frame
from quorum.agents.running import RunningBook
from quorum.agents.series.evaluate import Runtime
from quorum.replay.engine import CLOCK_RANK, FILLS_RANK
from quorum.research.gap.account import Account
from quorum.research.gap.inputs import Inputs, Voters
from quorum.research.gap.session import FRAME_ROWS, Market, Session, Step, Timed
from quorum.research.gap.venue import Reports, Venue
from quorum.schemas.base import Event
from quorum.schemas.events.actions import ActionApplied
from quorum.schemas.events.control import ClockTicked, TradeConfirmed, TradeDeclined, clock_id
from quorum.schemas.events.decisions import ConfirmationRequested
from quorum.schemas.events.documents import PassagesRequested
from quorum.schemas.events.execution import CancelRequested, FundingPaid, OrderRequested
from quorum.schemas.events.market import FundingSettled
from quorum.schemas.events.verdicts import QuestionAsked


class Host:
    """One step's replay. The last step simulates nothing: it reads every input from the journal."""

    def __init__(self, session: Session, inputs: Inputs, voters: Voters, runtime: Runtime, step: Step) -> None:
        """Connect the parts without running anything."""
        self._session, self._voters, self._step = session, voters, step
        self._running = RunningBook(session.book.name, None if session.first_seq else session.book, runtime)
        self._desk = self._running.desk or Desk(session.book, runtime)
        self._reports = Reports(session)
        self._venue = Venue(session.book, self._reports, step)
        self._market, self._account = inputs.market(step), Account()
        self._now, self._ticked_at, self._seq, self._pushed = session.start, 0, 0, count()
        self._pending: list[tuple[int, int, int, Event]] = []
        self._confirmations: dict[tuple[str, str, str], str] = {}
        self._push(inputs.events(step))

    def run(self) -> Account:
        """Replay, and return the account at the end."""
        if self._running.desk is None:
            self._process_next()
        else:
            self._start_clock()
        lo, n = 0, len(self._market.frame)
        while lo < n and not self._running.is_retired:
            hi = min(n, lo + FRAME_ROWS)
            market = self._market.select(np.arange(lo, hi), self._desk.view.instruments)
            changed_at = self._run_rows(market) or self._run_until(self._place_of(hi))
            lo = hi if changed_at is None else max(lo, self._market.count_before(*changed_at))
        while self._run_until(self._place_of(n)):
            pass
        self._account.mark(self._desk)
        return self._account

    def _place_of(self, row: int) -> tuple[int, int]:
        frame, ranks = self._market
        return (frame.observed_at.item(row), ranks.item(row)) if row < len(frame) else (self._session.end + 1, 0)

    def _run_rows(self, market: Market) -> tuple[int, int] | None:
        """Process rows and what is due between them. Stop at a change of the book, and return its time and rank."""
        frame, row = market.frame, 0
        while row < len(frame):
            place = frame.observed_at.item(row), market.ranks.item(row)
            if changed_at := self._run_until(place):
                return changed_at
            touched = self._venue.next_touch(frame, row, market.count_before(*self._next_due()))
            stop = self._desk.scan(frame, row, touched) if touched > row else row
            if stop > row:
                self._venue.absorb(frame, row, stop)
                self._seq, self._now, row = self._seq + stop - row, frame.observed_at.item(stop - 1), stop
            else:
                self._process_row(frame, row, place)
                row += 1
        return None

    def _process_row(self, frame: Frame, row: int, place: tuple[int, int]) -> None:
        """Show a row to the venue, and then to the desk, after the fills that it caused."""
        self._now = place[0]
        self._report(self._venue.on_row(frame, row))
        self._run_until(place)
        self._seq += 1
        self._route(self._desk.apply_row(frame, row, self._seq))

    def _run_until(self, place: tuple[int, int]) -> tuple[int, int] | None:
        """Process what is due before a time and rank. Stop at a change of the book, and return its time and rank."""
        desk = self._desk
        while not self._running.is_retired and (due := self._next_due()) < place:
            self._process_next()
            if self._desk is not desk or self._running.is_retired:
                return due
        return None

    def _next_due(self) -> tuple[int, int]:
        clock = self._running.due if self._step < Step.INPUT_DELAYS else NEVER
        pending = self._pending[0][:2] if self._pending else (NEVER, 0)
        return min(pending, (self._venue.due, FILLS_RANK), (clock, CLOCK_RANK))

    def _process_next(self) -> None:
        at, rank = self._next_due()
        self._now = max(self._now, at)
        if (at, rank) == (self._venue.due, FILLS_RANK):
            self._report(self._venue.on_time(at))
        elif rank == CLOCK_RANK:
            self._tick()
        else:
            self._process(heappop(self._pending)[3])

    def _start_clock(self) -> None:
        """Send a new desk the time, unless the session's clock will."""
        if self._step < Step.INPUT_DELAYS:
            self._tick()

    def _tick(self) -> None:
        name, now = self._running.name, self._now
        again = f"/{self._seq}" if now == self._ticked_at else ""  # a desk ignores an id that it has seen
        self._ticked_at = now
        self._process(ClockTicked(id=clock_id(name, now) + again, key=name, occurred_at=now, observed_at=now))

    def _process(self, event: Event) -> None:
        """Journal an input and let the desk respond."""
        self._seq += 1
        entry = replace(event, book=self._running.name, seq=self._seq, observed_at=self._now)
        if isinstance(entry, FundingSettled | FundingPaid) and self._step < Step.REPORTS:
            entry = self._fund(entry)
        if isinstance(entry, TradeConfirmed | TradeDeclined) and self._step < Step.REPORTS:
            answers = self._confirm(entry)
        else:
            answers = list(self._running.process([entry]))
        self._account.book(entry, answers, self._desk)
        desk = self._running.desk
        if desk is None or desk is self._desk:
            self._route(answers)
            return
        self._account.mark(self._desk)
        self._desk, before, self._venue = desk, self._venue, Venue(desk.book, self._reports, self._step)
        self._venue.restore(before.snapshot())
        self._route(answers)
        self._start_clock()

    def _fund(self, entry: FundingSettled | FundingPaid) -> Event:
        """Simulate the payment for a rate, or scale the real venue's payment. Return the entry to journal."""
        is_real = self._session.has_real_funding and self._step >= Step.FUNDING
        if isinstance(entry, FundingSettled):
            self._report([] if is_real else self._venue.on_funding(entry))
        elif is_real and not entry.reason and (k := self._desk.view.index_of.get(entry.key)) is not None:
            return self._venue.charge(entry, self._desk.portfolio.state.quantity(k))
        return entry

    def _confirm(self, command: TradeConfirmed | TradeDeclined) -> list[Event]:
        """Apply an operator's answer to this replay's version of the trade. The signature covers the session's id."""
        live, desk = self._session.confirmations.get(command.confirmation), self._desk
        own = self._confirmations.get((live.instrument, live.side, live.request)) if live else None
        if own is None or own == command.confirmation:
            return desk.apply(command)
        refused = desk.risk.refuse(command)
        return desk.follow(command, refused or desk.handle(replace(command, confirmation=own)))

    def _route(self, answers: list[Event]) -> None:
        self._account.note(answers)
        for event in answers if self._step < Step.REPORTS else ():
            if isinstance(event, OrderRequested):
                self._report(self._venue.submit(event))
            elif isinstance(event, CancelRequested):
                self._report(self._venue.cancel(event))
            elif isinstance(event, ActionApplied):
                self._report(self._venue.on_action(event))
            elif isinstance(event, QuestionAsked):
                for request in event.requests():
                    self._push(self._voters.answer(request, self._desk.book, self._step))
            elif isinstance(event, PassagesRequested):
                self._push(self._voters.passages(event, self._step))
            elif isinstance(event, ConfirmationRequested):
                self._confirmations[event.instrument, event.side, event.request] = event.id

    def _report(self, reports: Iterable[Event]) -> None:
        is_late = self._step >= Step.ORDER_DELAYS
        self._push(self._reports.timed(each) if is_late else (each.observed_at, FILLS_RANK, each) for each in reports)

    def _push(self, events: Iterable[Timed]) -> None:
        for at, rank, event in events:
            heappush(self._pending, (at, rank, next(self._pushed), event))
