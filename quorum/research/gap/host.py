"""Runs one replay of the chain, from the session's first moment to its last.

It is a backtest whose settings may change, and whose events may come when, and in the order in which, they came live.
"""

from __future__ import annotations

from collections.abc import Iterable
from heapq import heappop, heappush
from itertools import pairwise

import numpy as np
from msgspec.structs import replace

from quorum.agents.common.frame import Frame
from quorum.agents.running import RunningBook
from quorum.agents.series.evaluate import Runtime
from quorum.replay.backtest import Backtest, Data
from quorum.replay.engine import FILLS_RANK, OUTPUTS
from quorum.research.gap.account import Account
from quorum.research.gap.inputs import Inputs, Voters
from quorum.research.gap.session import FRAME_ROWS, Session, Step, Timed
from quorum.research.gap.venue import Reports, Venue
from quorum.schemas.base import Event
from quorum.schemas.events.actions import ActionApplied, ActionTaken
from quorum.schemas.events.control import (
    BookChangeRequested,
    BookRetirementRequested,
    ClockTicked,
    TradeConfirmed,
    TradeDeclined,
    clock_id,
)
from quorum.schemas.events.decisions import ConfirmationRequested
from quorum.schemas.events.documents import PassagesRequested
from quorum.schemas.events.execution import CancelRequested, FundingPaid, OrderRequested
from quorum.schemas.events.market import FundingSettled
from quorum.schemas.events.verdicts import QuestionAsked


class Host(Backtest):
    """One step's replay. The last step simulates nothing: it reads every input from the journal."""

    exchange: Venue

    def __init__(self, session: Session, inputs: Inputs, voters: Voters, runtime: Runtime, step: Step) -> None:
        """Connect the parts without running anything."""
        self._session, self._voters, self._step, self._reports = session, voters, step, Reports(session)
        venue = Venue(session.book, self._reports, step)
        super().__init__(session.book, Data(()), venue=venue, runtime=runtime, predictor=lambda _: None)
        self._running = RunningBook(session.book.name, None, runtime)
        self._market, self._account = inputs.market(step), Account()
        self.now, self._ticked_at, self._has_clock = session.start, 0, step < Step.INPUT_DELAYS
        self._confirmations: dict[tuple[str, str, str], str] = {}
        self._schedule(inputs.events(step))

    def account(self) -> Account:
        """Replay from one version of the settings to the next, and return the account at the end."""
        if self._session.first_seq:
            self._process(heappop(self._pending)[3])
        else:
            self._running.desk = self.desk
            self._tick(self.now)
        changes = [x[:2] for x in self._pending if isinstance(x[3], BookChangeRequested | BookRetirementRequested)]
        lo = 0
        for place in (*sorted(changes), (self._session.end + 1, -1)):
            hi = lo if self._running.is_retired else self._market.count_before(*place)
            for first in range(lo, hi, FRAME_ROWS):
                self._run_rows(first, min(hi, first + FRAME_ROWS))
            while not self._running.is_retired and (due := self._next_due(self.desk.due)) <= place:
                self._process_next(*due)
            lo = hi
        self._account.mark(self.desk)
        return self._account

    def _run_rows(self, lo: int, hi: int) -> None:
        """Replay rows [lo, hi), in frames within which no other event has its rank."""
        frame, ranks = self._market.select(np.arange(lo, hi), self.desk.view.instruments)
        for first, end in pairwise([*np.flatnonzero(np.diff(ranks, prepend=-2) > 1).tolist(), len(frame)]):
            self._market_rank = ranks.item(first)
            self._run_frame(frame.cut(first, end))

    def _match_row(self, frame: Frame, row: int) -> bool:
        self.now = frame.observed_at.item(row)  # a real venue may have reported the fill before this row arrived
        return super()._match_row(frame, row)

    def _process_next(self, due: int, rank: int) -> None:
        self.now = max(self.now, due)
        super()._process_next(due, rank)

    def _tick(self, now: int) -> None:
        """Send the desk the time, unless the session's clock will."""
        if not self._has_clock:
            return
        name, now = self._running.name, max(self.now, now)
        again = f"/{self.seq}" if now == self._ticked_at else ""  # a desk ignores an id that it has seen
        self._ticked_at = now
        self._process(ClockTicked(id=clock_id(name, now) + again, key=name, occurred_at=now, observed_at=now))

    def _process(self, event: Event) -> None:
        """Journal an input and let the desk respond."""
        if isinstance(event, ActionTaken) and self._step < Step.ORDER_DELAYS:
            self._deliver_fills(event)
        self.seq, self.now = self.seq + 1, max(self.now, event.observed_at)
        entry = replace(event, book=self._running.name, seq=self.seq, observed_at=self.now)
        if isinstance(entry, FundingSettled | FundingPaid) and self._step < Step.REPORTS:
            entry = self._fund(entry)
        if isinstance(entry, TradeConfirmed | TradeDeclined) and self._step < Step.REPORTS:
            answers = self._confirm(entry)
        else:
            answers = list(self._running.process([entry]))
        self._account.book(entry, answers, self.desk)
        desk = self._running.desk
        if desk is None or desk is self.desk:
            self._route(answers)
            return
        self._account.mark(self.desk)
        self.desk, before, self.exchange = desk, self.exchange, Venue(desk.book, self._reports, self._step)
        self.exchange.restore(before.snapshot())
        self._route(answers)
        self._tick(self.now)

    def _fund(self, entry: FundingSettled | FundingPaid) -> Event:
        """Simulate the payment for a rate, or scale the real venue's payment. Return the entry to journal."""
        is_real = self._session.has_real_funding and self._step >= Step.FUNDING
        if isinstance(entry, FundingSettled):
            self._push(*([] if is_real else self.exchange.on_funding(entry)))
        elif is_real and not entry.reason and (k := self.desk.view.index_of.get(entry.key)) is not None:
            return self.exchange.charge(entry, self.desk.portfolio.state.quantity(k))
        return entry

    def _confirm(self, command: TradeConfirmed | TradeDeclined) -> list[Event]:
        """Apply an operator's answer to this replay's version of the trade. The signature covers the session's id."""
        live, desk = self._session.confirmations.get(command.confirmation), self.desk
        own = self._confirmations.get((live.instrument, live.side, live.request)) if live else None
        if own is None or own == command.confirmation:
            return desk.apply(command)
        refused = desk.risk.refuse(command)
        return desk.follow(command, refused or desk.handle(replace(command, confirmation=own)))

    def _route(self, answers: list[Event]) -> None:
        self._account.note(answers)
        for event in answers if self._step < Step.REPORTS else ():
            if isinstance(event, OrderRequested | CancelRequested | ActionApplied):
                self._push(*OUTPUTS[type(event)](self, event))
            elif isinstance(event, QuestionAsked):
                for request in event.requests():
                    self._schedule(self._voters.answer(request, self.desk.book, self._step))
            elif isinstance(event, PassagesRequested):
                self._schedule(self._voters.passages(event, self._step))
            elif isinstance(event, ConfirmationRequested):
                self._confirmations[event.instrument, event.side, event.request] = event.id

    def _push(self, *events: Event) -> None:
        """Add reports of the venue to the pending events."""
        is_late = self._step >= Step.ORDER_DELAYS
        self._schedule(self._reports.timed(x) if is_late else (x.observed_at, FILLS_RANK, x) for x in events)

    def _schedule(self, events: Iterable[Timed]) -> None:
        for at, rank, event in events:
            self._pushed += 1
            heappush(self._pending, (at, rank, self._pushed, replace(event, observed_at=at)))
