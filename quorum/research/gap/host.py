"""Runs one of the replays that lead step by step from a backtest to its live session.

Unlike in an ordinary backtest, settings may change midway, and events may arrive with their live timing and order.
"""

from collections.abc import Iterable
from heapq import heappush
from itertools import pairwise

import numpy as np
from msgspec.structs import replace

from quorum.agents.commands import manual_trades
from quorum.agents.commands.stage import authorize
from quorum.agents.desk import Desk
from quorum.agents.running import RunningBook
from quorum.agents.state.snapshot import NEVER
from quorum.agents.step import advance_to
from quorum.replay.backtest import Backtest, Data
from quorum.replay.engine import CLOCK_RANK, FILLS_RANK, OUTPUTS, TARGETS_RANK
from quorum.research.gap.account import ReplayAccount
from quorum.research.gap.inputs import GapInputs, Voters
from quorum.research.gap.session import FRAME_ROWS, GapStep, LiveSession, Timed
from quorum.research.gap.strategy import SessionStrategy
from quorum.research.gap.venue import AdoptingExchange, Reports
from quorum.schemas.base import Event
from quorum.schemas.events.control import BookChangeRequested, BookRetirementRequested, TradeConfirmed, TradeDeclined
from quorum.schemas.events.corporate_actions import CorporateActionApplied, CorporateActionTaken
from quorum.schemas.events.decisions import ConfirmationRequested
from quorum.schemas.events.documents import PassagesRequested
from quorum.schemas.events.execution import CancelRequested, FundingPaid, OrderRequested
from quorum.schemas.events.market import FundingSettled
from quorum.schemas.events.targets import TargetsStated
from quorum.schemas.events.verdicts import QuestionAsked
from quorum.strategies.host.loading import Load

LAST_RANK = NEVER
"""A replay's own clock event comes after all of the session's records of that time."""


class GapHost(Backtest):
    """Runs one of the replays that lead from a backtest to its live session, each using more of the live inputs.

    The last one simulates nothing, and uses only live inputs.
    """

    exchange: AdoptingExchange
    strategy: SessionStrategy

    def __init__(self, session: LiveSession, inputs: GapInputs, voters: Voters, load: Load, step: GapStep) -> None:
        """Connect the parts without running anything."""
        self._session = session
        self._voters = voters
        self._step = step
        self._reports = Reports(session)
        venue = AdoptingExchange(session.book, self._reports, step)
        super().__init__(session.book, Data(()), venue=venue, host=lambda desk: SessionStrategy(desk, load))
        self._running = RunningBook(session.book.name)
        self._market = inputs.market(step)
        self._delays = inputs.delays
        self._account = ReplayAccount()
        self._confirmations: dict[tuple[str, str, str], str] = {}
        self._schedule(inputs.events(step))

    def account(self) -> ReplayAccount:
        """Run the replay through the whole session, with any changes of settings, and return its orders and profit."""
        if self._session.first_seq:
            self._apply_pending()
        else:
            self._running.desk = self.desk
            self._continue_with(self.desk)
        if self._step < GapStep.INPUT_DELAYS:
            self._tick(self._session.start)

        # New settings may have other instruments, so the market data is replayed from one change to the next.
        changes = [
            (at, rank)
            for at, rank, _, event in self._pending
            if isinstance(event, BookChangeRequested | BookRetirementRequested)
        ]
        lo = 0
        for at, rank in (*sorted(changes), (self._session.end + 1, -1)):
            hi = lo if self._running.is_retired else self._market.count_before(at, rank)
            for first in range(lo, hi, FRAME_ROWS):
                self._run_market(first, min(hi, first + FRAME_ROWS))
            self._answer(self.now)
            self._run_until(at, rank + 1)
            lo = hi
        self._account.mark(self.desk)
        return self._account

    @property
    def _sees_opens(self) -> bool:
        return super()._sees_opens or self._step < GapStep.INPUT_DELAYS

    def _run_market(self, lo: int, hi: int) -> None:
        """Replay the market data rows [lo, hi), cut into frames wherever another event ranks between two rows."""
        frame, ranks = self._market.select(np.arange(lo, hi), self.desk.instrument_ids)
        starts = np.flatnonzero(np.diff(ranks, prepend=-2) > 1).tolist()
        for first, end in pairwise([*starts, len(frame)]):
            self._market_rank = ranks.item(first)
            if self._step is GapStep.REPORTS:  # a target names what it saw by the session's numbers
                self._answer(self.now)
                self._run_until(frame.observed_at.item(first), self._market_rank)
                self.desk.seq = self._market_rank - CLOCK_RANK - 1
            self._run_frame(frame.cut(first, end))

    def _run_until(self, *end: int) -> None:
        """Journal all but market data that comes before `end`, which is a time and a rank."""
        while not self._running.is_retired:
            # The earliest of the timers and the pending inputs is next. Each of these begins with its time and rank.
            timers = (self.exchange.due, FILLS_RANK), (self.strategy.due, TARGETS_RANK), (self._next_tick(), LAST_RANK)
            first = min(*timers, self._pending[0][:2]) if self._pending else min(timers)
            at, rank = first
            if first >= end:
                self._due = at
                return

            if first not in timers:
                self._apply_pending()
            elif rank == FILLS_RANK:
                self._push(self.exchange.on_time(at))
            elif rank == TARGETS_RANK:
                self._answer(at)
            else:
                self._tick(max(at, self.now))

    def _next_tick(self) -> int:
        """Return when the desk gets the clock event that it needs, unless one of the session's comes first."""
        if self._step is GapStep.REPORTS:
            self._delays.note_due(self.desk.decision_due_at, self.desk.seq)
            return NEVER
        return (
            self._delays.tick_at(self.desk.decision_due_at)
            if self._step >= GapStep.INPUT_DELAYS
            else self.desk.decision_due_at
        )

    def _answer(self, now: int) -> None:
        """Let the strategy answer the bars of this moment."""
        closed = self._closed
        self._closed = []
        if self._step is GapStep.REPORTS:
            self._delays.bars.append((now, self.desk.awaited_answers.bar_seq))
        self.strategy.answer(closed, now, self._send_answer)
        self._due = 0

    def _send_answer(self, answer: Event) -> None:
        """Journal a strategy's answer: with its live delay if this step has such delays, or else at once."""
        if self._step >= GapStep.VERDICT_DELAYS and self.desk.expects_strategy_reply_per_bar:
            self._schedule(self._delays.answered(answer))
        else:
            self._apply(answer)

    def _apply(self, event: Event) -> None:
        """Journal an input. Before the last step, it is first adapted to this replay's own numbers and funding."""
        if isinstance(event, CorporateActionTaken) and self._step < GapStep.ORDER_DELAYS:
            self._deliver_fills(event)
        if self._step is GapStep.REPORTS:
            self._journal(event)
        elif isinstance(event, TargetsStated) and event.saw and not self.desk.book.strategy.is_hosted:
            super()._apply(replace(event, saw=self.seq))
        else:
            super()._apply(self._fund(event) if isinstance(event, FundingSettled | FundingPaid) else event)

    def _journal(self, record: Event) -> None:
        """Run the desk on a journal record. Before the last step, pass its events on to the simulated parts."""
        # A real venue may have reported a fill before the row arrived that fills it here.
        record = replace(record, observed_at=max(record.observed_at, self.now, self.exchange.matched_at))
        if isinstance(record, TradeConfirmed | TradeDeclined) and self._step < GapStep.REPORTS:
            events = self._confirm(record)
        else:
            events = self._running.process(record)

        self._account.book(record, events, self.desk)
        if (desk := self._running.desk) and desk is not self.desk:
            self._continue_with(desk)
        self._account.note([record, *events])
        if self._step < GapStep.REPORTS:
            self._route(events)
            self._schedule((each.observed_at, TARGETS_RANK, each) for each in self.strategy.follow(record, events))

    def _continue_with(self, desk: Desk) -> None:
        """Let the venue and the strategy follow new settings."""
        self._account.mark(self.desk)
        self.desk = desk
        before = self.exchange
        self.exchange = AdoptingExchange(desk.book, self._reports, self._step)
        self.exchange.restore(before.snapshot())
        self._push(())
        if self._step < GapStep.REPORTS:
            self.strategy.continue_with(desk)

    def _fund(self, record: FundingSettled | FundingPaid) -> Event:
        """Simulate the payment for a rate, or scale the real venue's payment. Return the record to journal."""
        is_real = self._session.has_real_funding and self._step >= GapStep.FUNDING
        if isinstance(record, FundingSettled):
            self._push([] if is_real else self.exchange.on_funding(record))
        elif is_real and not record.reason and (instrument := self.desk.instruments.get(record.key)):
            record = self.exchange.charge(record, instrument.position.quantity)
            self._push(())
        return record

    def _confirm(self, command: TradeConfirmed | TradeDeclined) -> list[Event]:
        """Apply an operator's answer to this replay's version of the trade, whose id may differ from the live one."""
        live = self._session.confirmations.get(command.confirmation)
        desk = self.desk
        own = self._confirmations.get((live.instrument, live.side, live.request)) if live else None
        if own is None or own == command.confirmation:
            return self._running.process(command)

        # The signature covers the live id, so it is checked before the id is replaced.
        desk.events = []
        advance_to(desk, command)
        if authorize(desk, command):
            manual_trades.on_answer(desk, replace(command, confirmation=own))
        return desk.events

    def _route(self, events: list[Event]) -> None:
        """Pass the desk's orders to the venue and its questions to the voters, and note its requests to confirm."""
        for event in events:
            if isinstance(event, OrderRequested | CancelRequested | CorporateActionApplied):
                self._push(OUTPUTS[type(event)](self, event))
            elif isinstance(event, QuestionAsked):
                for request in event.requests():
                    self._schedule(self._voters.answer(request, self.desk.book, self._step))
            elif isinstance(event, PassagesRequested):
                self._schedule(self._voters.passages(event, self._step))
            elif isinstance(event, ConfirmationRequested):
                self._confirmations[event.instrument, event.side, event.request] = event.id

    def _push(self, answers: Iterable[Event]) -> None:
        """Add reports of the venue to the pending events."""
        if self._step >= GapStep.ORDER_DELAYS:
            self._schedule(map(self._reports.timed, answers))
            answers = ()
        super()._push(answers)

    def _schedule(self, events: Iterable[Timed]) -> None:
        """Add events to the pending inputs, each at its own time and rank."""
        for at, rank, event in events:
            self._pushed = self._pushed + 1
            self._due = 0
            heappush(self._pending, (at, rank, self._pushed, replace(event, observed_at=at)))
