"""One seeded session of a live book with the user's own executor, and what must hold in it.

The sequencer's intake and the desk's host are Quorum's, and restart from what they have written. The checks use only
the executor's facts and the events that the book has sent and received.
"""

import re
from contextlib import nullcontext
from decimal import Decimal
from itertools import count
from random import Random

from msgspec.structs import replace

from quorum.agents.orders.stalls import STALLED
from quorum.ledger.order_states import SIGN
from quorum.schemas.base import NS_PER_S
from quorum.schemas.codec import encode
from quorum.schemas.events.control import BookResumed, KillSwitchPulled
from quorum.schemas.events.execution import CancelRequested, OrderAnswer, OrderFilled, OrderRequested, ends_order
from quorum.schemas.events.market import TradeTicked
from quorum.schemas.events.operations import AlertRaised, RecordRefused
from quorum.schemas.events.targets import Leg, Levels, Target, TargetsStated
from quorum.schemas.topics import EXTERNAL_TARGETS, FILLS, TOPIC_OF
from quorum.streams.ops.changes import change_request
from quorum.streams.ops.commands import wait_for_effect
from quorum.streams.ops.overview import Overview
from quorum.streams.transports.raw_records import local_record, read_head_with_checksum
from quorum.streams.workers.desk.book_runner import BookRunner
from quorum.streams.workers.sequencer import refused_fills
from quorum.streams.workers.sequencer.intake import Intake, alert_about
from quorum.streams.workers.sequencer.numbering import JournalNumbering
from tests.support.agents.builders import BTC, at, target_book
from tests.support.own_executor.executor import OwnExecutor, Unbookable
from tests.support.system.bugs import Bug

LIMITS = {"max_order_notional": 1e6, "max_position_notional": 1e6, "max_orders_per_day": 999, "max_daily_loss": 1e6}
BOOK = target_book(
    [{"id": BTC, "lot_size": 1, "shortable": True}],
    accounts={BTC.partition("@")[2]: {"kind": "own", **LIMITS}},
    risk={"order_quantity": "19"},
)
STEP_S = 2
TRADING_STEPS = 220
CLOSING_STEPS = 60

BUGS = {
    "last-fill-does-not-end-the-order": Bug("desk", 0, "agents.delivery", "apply_order_end(desk, event)  #", "pass  #"),
    "canceled-exits-do-not-count": Bug(
        "desk", 0, "agents.orders.reconciliation", "canceling_quantity += order.open_quantity", "pass"
    ),
    "forgets-contents-at-restart": Bug(
        "sequencer", 0, "streams.transports.raw_records", "head.checksum = checksum_of(decode_trusted(line))", "pass"
    ),
    "stalled-orders-go-unnoticed": Bug(
        "desk", 0, "streams.workers.desk.executor_watch", "stalled.append((instrument, order))", "pass"
    ),
    "stalled-stops-stay": Bug("desk", 0, "agents.orders.stalls", "and order.has_filled", "and False"),
    "stalled-exits-stay": Bug(
        "desk", 0, "agents.orders.stalls", "not (params.limit or order.awaits_auction_until)", "False"
    ),
    "exit-overtakes-the-stalled-stop": Bug(
        "desk", 0, "agents.orders.reconciliation", "and order.counts_as_protection", "and not order.is_canceling"
    ),
    "refused-fills-halt-nothing": Bug(
        "sequencer", 0, "streams.workers.sequencer.refused_fills", "if topic not in (FILLS, PAPER_FILLS) or", "if 1 or"
    ),
    "kill-forgets-refused-fills": Bug(
        "desk", 0, "streams.ops.commands", "unbooked_positions=tuple(view.unbooked_positions)", "unbooked_positions=()"
    ),
}


class ReportedLog:
    """What `quorum control kill` can read of the session: the events that the desk has published."""

    errors = ()

    def __init__(self):
        self.overview = Overview()

    def watcher(self, _):
        return nullcontext(self)

    def newest(self, *_):
        return ()


class Session:
    def __init__(self, seed):
        self.rng = Random(seed)
        self.executor = OwnExecutor(Random(self.rng.random()))
        self.now = at(0)
        self.price = 100
        self.findings: list[str] = []
        self.is_flat = False
        self.alerts: list[AlertRaised] = []
        self._ids = count()
        self._journal = []
        self._numbering = JournalNumbering()
        self._intake = Intake([BOOK])
        self._host = BookRunner(BOOK.name)
        self._log = ReportedLog()

        # What the book can know, from the events alone
        self._requests: dict[str, OrderRequested] = {}
        self._open: dict[str, Decimal] = {}
        self._heard_at: dict[str, int] = {}
        self._booked: dict[str, Decimal] = {}
        self._canceled_as_stalled: set[str] = set()
        self._refused: dict[str, Decimal] = {}
        self._unsettled = Decimal(0)
        """The sum of the refused fills that the operator has not yet made up for at the venue."""
        self._must_be_halted = False

        records = []
        self._numbering.append(replace(change_request(BOOK, "ann"), **self._stamp()), BOOK.name, self.now, records)
        self._decide(records)

    def run(self):
        """Trade with a sloppy executor, pull the kill switch, and return what has not held."""
        rng = self.rng
        silent_until = 0
        for step in range(rng.randint(20, TRADING_STEPS)):
            if rng.random() < 0.03:
                silent_until = step + rng.choice([5, 20, 45])
            if rng.random() < 0.04:
                self._restart()
            inputs = [self._target()] if rng.random() < 0.2 else []
            if rng.random() < 0.02:
                inputs.append(self._resume())
            if rng.random() < 0.02:
                inputs += self.executor.restart(self.now)
            self._step(inputs, is_silent=step < silent_until)

        # The executor is still sloppy when the switch is pulled, and may never answer a cancel again.
        self.executor.ignores_cancels = rng.random() < 0.1
        kill = KillSwitchPulled(**self._stamp(), key=BOOK.name, operator="ann")
        self._step([kill])
        for step in range(CLOSING_STEPS):
            self.executor.is_sloppy = step < 10
            self._step([])
            if self._outcome(kill).status == "done" and (self.executor.position or self.executor.working):
                self.findings.append(f"false success: the executor holds {self.executor.position}")
        self._check_end(kill)
        return self.findings

    def _resume(self):
        """Do as the runbook says: settle the difference at the venue, and resume."""
        self.executor.position -= self._unsettled
        self._unsettled = Decimal(0)
        self._must_be_halted = False
        return BookResumed(**self._stamp(), key=BOOK.name, operator="ann")

    def _outcome(self, kill):
        self._log.overview.apply(self._host.progress_report())
        return wait_for_effect(self._log, kill, self._host.seq, deadline_s=0)

    @property
    def fills(self):
        return len(self._booked)

    def _stamp(self):
        return {"id": f"input-{next(self._ids)}", "occurred_at": self.now, "observed_at": self.now}

    def _target(self):
        """Return a wish to be flat, long or short, sometimes with a stop, a take-profit or a limit exit of half."""
        side = self.rng.choice([0, 0, 1, 1, -1])
        stop = self.price - 2.0 * side if self.rng.random() < 0.6 else None
        take_profit = self.price + 2.0 * side if self.rng.random() < 0.3 else None
        has_levels = side and (stop or take_profit)
        legs = [Leg(size=side, levels=Levels(stop=stop, take_profit=take_profit) if has_levels else None)]
        if side and self.rng.random() < 0.4:
            legs.append(Leg(size=side / 2, limit=self.price + 3.0 * side, reduces=True))
        target = Target(instrument=BTC, legs=tuple(legs), reason="by chance")
        return TargetsStated(**self._stamp(), key=BOOK.name, targets=(target,), saw=self._host.seq)

    def _restart(self):
        saved = self._host.to_snapshot()
        self._host = BookRunner(BOOK.name)
        assert self._host.restore(saved)
        self._intake = Intake([BOOK])
        self._intake.remember(
            dict(
                self._numbering.restore_time_and_identify(read_head_with_checksum(encode(each)))
                for each in self._journal
            )
        )

    def _step(self, inputs, *, is_silent=False):
        self.now += STEP_S * NS_PER_S
        self.price = max(self.price + self.rng.choice([-1, 0, 1]), 60)
        tick = TradeTicked(**self._stamp(), key=BTC, price=float(self.price), size=1e6)
        reports = [] if is_silent else self.executor.turn(self.now, self.price)

        records = []
        for event in *inputs, tick, *reports:
            accepted = self._intake.accept(self._record_of(event), self.now)
            if isinstance(accepted, RecordRefused):
                for halt in refused_fills.halts_after(accepted, [BOOK], [BOOK.name], self._numbering.last_times):
                    self._numbering.append(halt, BOOK.name, self.now, records)
                self.alerts += filter(None, [alert_about(accepted, BOOK.name)])
            else:
                self._numbering.append(accepted[0], BOOK.name, self.now, records)
        self._numbering.append_clock(BOOK.name, self.now, records)
        self._decide(records)
        self._check_stalls()
        if self._must_be_halted and "invariant" not in (self._host.progress_report().halts or {}):
            self.findings.append("not halted: a fill was refused")

    def _record_of(self, event):
        if not isinstance(event, Unbookable):
            topic = EXTERNAL_TARGETS if type(event) is TargetsStated else TOPIC_OF[type(event)]
            return local_record(topic, event, 0, self.now)
        fill = event.fill
        if fill.id not in self._refused:
            self._refused[fill.id] = SIGN[fill.side] * fill.quantity
            self._unsettled += self._refused[fill.id]
            self._must_be_halted = True
        return replace(local_record(FILLS, fill, 0, self.now), value=event.value)

    def _decide(self, records):
        self._journal += records
        for record in records:
            self._note_answer(record)
            self._send(self._host.feed([record]))
        self._send(self._host.reminders())
        assert self._host.failure is None, self._host.failure

    def _send(self, events):
        for event in events:
            self._log.overview.apply(event)
            if isinstance(event, CancelRequested) and event.reason == STALLED:
                self._canceled_as_stalled.add(event.order)
            if isinstance(event, OrderRequested) and event.id not in self._requests:
                self._requests[event.id] = event
                self._open[event.id] = event.quantity
                self._check_exits(event)
            if isinstance(event, OrderRequested | CancelRequested):
                self.executor.inbox.append(event)
            elif isinstance(event, AlertRaised):
                self.alerts.append(event)

    def _note_answer(self, record):
        if not isinstance(record, OrderAnswer):
            return
        self._log.overview.apply(record)
        self._heard_at[record.order] = self.now
        if isinstance(record, OrderFilled):
            self._booked[record.id] = SIGN[record.side] * record.quantity
            if record.order in self._open:
                self._open[record.order] -= record.quantity
        if ends_order(record):
            self._open.pop(record.order, None)

    # What must hold

    def _check_exits(self, new):
        """All exits that may still fill together close no more than the position."""
        if new.role != "exit":
            return
        exits = [id for id in self._open if (self._requests[id].role, self._requests[id].side) == ("exit", new.side)]
        stalled = [self._requests[id] for id in self._canceled_as_stalled & self._open.keys()]
        if any((order.role, order.side) == ("stop", new.side) for order in stalled) and self._is_one_lot():
            self.findings.append("oversold: an exit was sent before the stalled stop had ended")
        closing = sum(self._open[id] for id in exits)
        held = -SIGN[new.side] * sum(self._booked.values())
        if closing > held:
            self.findings.append(f"oversold: {len(exits)} working exits close {closing} of {held}")

    def _is_one_lot(self):
        """Return whether the position is from one entry, so that its stop leaves nothing for an exit to close."""
        return len(self._host.running.desk.instruments[BTC].orders.lots) == 1

    def _check_stalls(self):
        """The operator hears of a market order that has been accepted, and then left alone for over a minute."""
        for id in self._open.keys() & self._heard_at.keys():
            is_stalled = self._requests[id].order_type == "market" and self.now - self._heard_at[id] > 62 * NS_PER_S
            if is_stalled and not (self._is_told(id) and self._host.progress_report().stalled):
                self.findings.append(f"not told: market order {id} has not ended")

    def _is_told(self, words):
        return any(each.severity == "critical" and words in each.text for each in self.alerts)

    def _check_end(self, kill):
        """The kill has ended flat. Only if the executor has made that impossible, it names the true position."""
        outcome = self._outcome(kill)
        position = self.executor.position
        self.is_flat = outcome.status == "done"
        if not self.is_flat:
            if not (self._refused or self.executor.ignores_cancels):
                self.findings.append(f"not flat: the executor holds {position}")
            sentence = outcome.sentence(kill, 30)
            named = re.search(rf"(-?\d+) {BTC} at the venue", sentence) or re.search(rf"s: (-?\d+) {BTC}", sentence)
            if "an unknown position" not in sentence and int(named[1] if named else 0) != position:
                self.findings.append(f"not told: the executor holds {position}, and the kill says: {sentence}")
        if self._refused:
            return

        alarms = ["a fill was not booked", "reconcile the executor", "after its end", "exceeds its order"]
        alarms += [] if self.executor.mixes_fills else ["has opened a position"]
        self.findings += (f"false alarm: {words}" for words in alarms if self._is_told(words))
