"""The whole flow on one page: the agents of a book, and the events that pass between them.

    TweetPosted, NewsPublished ─▶ factcheck ─ NewsVetted ─▶ features, analysts
    ClockTicked ─▶ analysts ─ VerdictRequested ─▶ consensus        (and the models, which answer)
    VerdictGiven ─▶ consensus ─ ConsensusReached ─▶ strategy
    VerdictGiven ─▶ rollout ─ ModelStageChanged ─▶ consensus, strategy (if the book has candidates for a vote)
    bars and ticks ─▶ rule ─ PositionWanted ─▶ strategy            (if the book names a strategy file)
    PositionPredicted ─▶ model ─ PositionWanted ─▶ strategy        (if that file has a @model)
    bars and ticks ─▶ strategy ─ TradeProposed ─▶ risk ─ TradeApproved ─▶ orders ─ OrderRequested   (to the venue)
    bars and ticks ─▶ exits ─ TradeProposed ─▶ risk                (and moves stops, if the book sets `exits`)
    TradeRequested ─▶ manual ─ TradeProposed ─▶ risk               (if the book accepts manual trades)
    ClockTicked ─▶ expiry                                          (has the strategy close or roll a future)
    ReviewRequested ─▶ lessons ─ LessonProposed                    (or on the clock; risk reads those in force)
    OrderFilled ─▶ orders, portfolio ─ PositionChanged ─▶ strategy, breakers
    PositionChanged ─▶ trades ─ TradeClosed                        (if the book learns from its trades)
    TradeProposed ─▶ trades ─ TradesRecalled                       (similar trades, by which risk judges an entry)
    BreakerTripped ─▶ orders, closing                              (cancel entries; close, if that is its action)
    FundingPaid, PositionAdjusted ─▶ portfolio ─ PositionChanged

An event goes to every agent that handles its type, in the order of `Desk.agents`. Each answer is dispatched in the same
way, with everything that follows from it, before the next answer. Market data is applied by `agents.bulk.desk`, which
calls `answer_row` if the strategy or a breaker has to answer. Last, `orders.advance` sends the child orders that are
due, if the book has an execution style.
"""

from __future__ import annotations

from typing import Any

from quorum.agents.agent import MAX_ANSWERS, Agent, Handler
from quorum.agents.analysts import Analysts
from quorum.agents.authority import Authority
from quorum.agents.breakers import Breakers
from quorum.agents.breakers.closing import Closing
from quorum.agents.breakers.fills import FillWatch
from quorum.agents.breakers.gaps import Gaps
from quorum.agents.breakers.market import MarketWatch
from quorum.agents.breakers.rates import Rates
from quorum.agents.breakers.slippage import Slippage
from quorum.agents.bulk.desk import BulkDesk
from quorum.agents.consensus import Consensus
from quorum.agents.exits.agent import Exits
from quorum.agents.exits.orders import ManagedOrders
from quorum.agents.factcheck import Factcheck
from quorum.agents.features import RETURN, Features
from quorum.agents.frame import Frame
from quorum.agents.lessons.agent import Lessons
from quorum.agents.memory.trades import Trades
from quorum.agents.outcomes.agent import Outcomes
from quorum.agents.own_risk.agent import OwnRisk
from quorum.agents.own_rule import OwnRule
from quorum.agents.portfolio import Portfolio
from quorum.agents.risk.agent import Risk
from quorum.agents.risk.expiry import Expiry
from quorum.agents.risk.hours import Hours
from quorum.agents.risk.manual import Manual
from quorum.agents.risk.routing import Router
from quorum.agents.risk.sizer import Sizer
from quorum.agents.rollout.agent import Rollout
from quorum.agents.rules.invariants import is_owners
from quorum.agents.rules.records import NEW_TARGET, RULE_ANSWERS, WATCH_TRIPS
from quorum.agents.screen import Screen
from quorum.agents.series.evaluate import NO_CODE, Runtime
from quorum.agents.series.model_rule import ModelRule
from quorum.agents.strategy import Strategy
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book
from quorum.schemas.book.model import model_of
from quorum.schemas.errors import StoppedError
from quorum.schemas.events.control import Command
from quorum.schemas.events.execution import Booking, OrderFilled
from quorum.schemas.events.market import MARKET_EVENTS


class Desk(BulkDesk):
    """All agents of one book, as one deterministic state machine."""

    def __init__(self, book: Book, runtime: Runtime = NO_CODE) -> None:
        """Build the agents, and pass to each the agents whose state it reads. `runtime` runs the book's files."""
        self.book = book
        self.features = Features(book)
        self.portfolio = Portfolio(book, self.features)
        self.orders: ManagedOrders = ManagedOrders(book, self.portfolio, self.features, lambda: sizer.limits)
        self.breakers = Breakers(book, self.portfolio, self.orders)
        code = book.strategy.rule
        model = ModelRule(book, file, self.features, self.orders) if (file := model_of(book)) else None
        self.rule = None if model or isinstance(code, str) else OwnRule(book, code, runtime, self.features, self.orders)
        self.strategy = Strategy(book, self.features, self.orders, self.rule or model)
        managed = self.features, self.portfolio, self.orders, self.strategy, self.rule or model
        self.exits = Exits(book, *managed) if book.exits.is_on else None
        self.outcomes = Outcomes(book, self.features)
        self.rollout = rollout = Rollout(book, self.features, lambda verdict: consensus.counted(verdict)[0])
        consensus: Consensus = Consensus(book, rollout.voters)
        self.analysts = Analysts(book, self.features, rollout, lambda *at: self.trades.similar_now(*at))  # noqa: PLW0108
        self.trades: Trades = Trades(book, self.features, self.strategy, self.orders, self.portfolio, self.analysts)
        """Stays empty unless `book.keeps_trades`."""
        self.lessons = Lessons(book, self.trades)
        self.authority = Authority(book)
        checks = book.risk.code
        own_risk = OwnRisk(book, checks, runtime, self.portfolio, self.orders, self.breakers) if checks else None
        sizer: Sizer = Sizer(
            book, self.features, self.portfolio, self.breakers, self.orders, self.trades, self.lessons, own_risk
        )
        self.sizer = sizer
        router = Router(book, self.features, sizer, self.strategy, self.orders)
        risk = Risk(book, sizer, self.orders, router)
        has_futures = any(instrument.expiry for instrument in book.instruments)
        self.agents: tuple[Agent[Any], ...] = (
            self.authority,
            self.features,
            Factcheck(book, self.features),
            rollout,  # before analysts: the question of a tick goes to the voters of that tick
            self.analysts,
            *self._gauges(),  # before breakers: a breach at the time of a reset extends the breaker
            self.breakers,  # before consensus: at one tick, a breaker resets before it trips again
            *([router] if book.execution.route else []),  # before the signals: a newer one overrules its proposal
            *([Screen(book, rollout)] if book.analysts.screen else []),
            consensus,
            *([self.rule] if self.rule else []),
            *([model] if model else []),
            self.strategy,
            *([Hours(book, self.strategy)] if book.risk.hours else []),
            *([self.trades] if book.keeps_trades else []),
            self.lessons,
            *([own_risk] if own_risk else []),  # before risk: its breakers may deny the entry that is being sized
            risk,
            self.orders,
            self.portfolio,
            Closing(book, self.breakers, self.strategy, self.features, self.orders),  # after orders: they cancel first
            Manual(book, self.features, self.strategy, risk, self.orders),  # after orders: it asks what is left
            *([Expiry(book, self.features, self.strategy, self.orders, self.portfolio)] if has_futures else []),
            *([self.exits] if self.exits else []),
            self.outcomes,
        )
        self._routes: dict[type[Event], list[Handler]] = {}
        self._owners: dict[Handler, str] = {}
        for agent in self.agents:
            for kind, handler in agent.handlers().items():
                self._routes.setdefault(kind, []).append(handler)
                self._owners[handler] = agent.name
        super().__init__()

    def _gauges(self) -> list[Agent[Any]]:
        """Return the agents that watch for breaches, leaving out those whose breakers are off."""
        book, breakers = self.book, self.breakers
        watch = MarketWatch(book, breakers, self.portfolio)
        self.market_watch = watch if book.breakers.uses(watch.rules) else None
        gauges: tuple[MarketWatch | FillWatch | Gaps | Rates | Slippage, ...] = (
            watch,
            FillWatch(book, breakers, watch, self.features, self.portfolio),
            Gaps(book, breakers, self.features),
            Rates(book, breakers, self.orders, self.rollout),
            Slippage(book, breakers, self.portfolio, self.orders),
        )
        return [gauge for gauge in gauges if book.breakers.uses(gauge.rules)]

    def apply(self, event: Event) -> list[Event]:
        """Apply a journal event and return all events that follow from it, in the order in which they were emitted.

        Duplicates are ignored. Raises StoppedError if an agent fails. The state is then unusable, and the host must
        stop the book rather than skip the event.
        """
        if type(event) in MARKET_EVENTS:
            return self.apply_row(Frame.of_events([event], self.features.instruments), 0, event.seq)
        if not self._seen.add(event):
            return []
        if isinstance(event, Booking):
            seen = self._fills if type(event) is OrderFilled else self._payments
            if event.id in seen.booked:
                return []
            if event.occurred_at <= seen.forgotten_at and not (
                type(event) is OrderFilled and self.orders.known(event.order)
            ):
                return self.follow(self.breakers.on_forgotten_fill(event))
            seen.add(event)
            if type(event) is OrderFilled and is_owners(
                event, self.portfolio.quantity(self.portfolio.index_of[event.key])
            ):
                return self.follow(self.breakers.on_owners_fill(event))
        refused = self.authority.refuse(event) if isinstance(event, Command) else None
        emitted = self.follow(self.handle(event) if refused is None else [refused])
        return emitted + self.follow(self.orders.advance(event)) if self.orders.state.schedules else emitted

    def answer_row(self, event: Event, k: int, bits: int, equity: float) -> list[Event]:
        """Let the agents answer a market event of the `k`-th instrument, and return all events that follow.

        `bits` say what the event leads to. All agents are called before any answer is dispatched, so risk already knows
        of a breaker that trips here.
        """
        answers: list[Event] = []
        agent: Agent[Any] = self.strategy
        try:
            if self.rule and bits & RULE_ANSWERS:
                answers = self.rule.answer(event)
            if bits & NEW_TARGET:
                answers.extend(self.strategy.propose(k, event))
            agent = self.breakers
            if bits & ~(NEW_TARGET | RULE_ANSWERS):
                move = float(self.features.state.rows[k, RETURN])
                answers.extend(self.breakers.trip(k, event, bits, move, equity))
            if self.market_watch and bits & WATCH_TRIPS:
                answers.extend(self.market_watch.trip(event))
        except Exception as error:
            raise _stopped(agent.name, event, error) from error
        return self.follow(answers + self.handle(event))

    def manage_row(self, exits: Exits, event: Event, *, has_price: bool) -> list[Event]:
        """Manage the positions that are still wanted after the other agents have answered a market event."""
        try:
            answers = exits.answer(event, has_price=has_price)
        except Exception as error:
            raise _stopped(exits.name, event, error) from error
        return self.follow(answers)

    def handle(self, event: Event) -> list[Event]:
        """Pass an event to every agent that handles its type, and return their answers."""
        answers: list[Event] = []
        for handler in self._routes.get(type(event), ()):
            try:
                emitted = handler(event)
                if emitted:
                    answers += emitted
            except Exception as error:
                raise _stopped(self._owners[handler], event, error) from error
        return answers

    def follow(self, answers: list[Event]) -> list[Event]:
        """Dispatch each answer, and everything that follows from it, before the next answer to the same event.

        If one event leads to two proposals, the second is therefore sized after the first has been approved.
        """
        emitted: list[Event] = []
        pending = answers[::-1]
        while pending:
            event = pending.pop()
            emitted.append(event)
            answers = self.handle(event)
            if answers:
                pending.extend(reversed(answers))
            if len(emitted) > MAX_ANSWERS:
                loop = f"over {MAX_ANSWERS:,} answers to one journal entry: agents answer each other for ever"
                raise StoppedError("desk", emitted[0].cause, emitted[0].seq, loop)
        self._look_ahead()
        return emitted


def _stopped(agent: str, event: Event, error: Exception) -> StoppedError:
    return StoppedError(agent, f"{type(event).__name__} {event.id}", event.seq, f"{type(error).__name__}: {error}")
