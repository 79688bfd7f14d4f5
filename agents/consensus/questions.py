"""Decides when to ask the models, and what: on a `schedule`, and at once on vetted news.

`analysts.when` may limit that to the instruments that the rule wants to enter, or to requests.

A new question about an instrument waits until the last one of its kind can no longer be answered. Questions consist of
typed parts that cite the events they reflect. By default they contain nothing about the portfolio, so a what-if run
with other limits finds the same recorded answers. `Book.questions_depend_on_trades` has the exceptions.
"""

from collections.abc import Sequence
from typing import Literal

from msgspec.structs import replace

from quorum.agents import agenda
from quorum.agents.consensus.asking import ask
from quorum.agents.consensus.documents import search
from quorum.agents.consensus.parts import parts_of
from quorum.agents.consensus.prompt import digest_of, instruction_of
from quorum.agents.consensus.requested import as_requested
from quorum.agents.consensus.schedule import next_question
from quorum.agents.desk import Desk
from quorum.agents.ingestion.corporate_actions import is_delisted
from quorum.agents.ingestion.late_bars import is_bar_due
from quorum.agents.ingestion.text_window import instruments_concerned, mark_read
from quorum.agents.instrument import InstrumentState
from quorum.agents.memory.recall import is_unfamiliar
from quorum.agents.state.consensus import QuestionSchedule
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.position import sign
from quorum.market.bars import BAR_POLL_NS, grace_ns
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode_lines
from quorum.schemas.events.control import AnalysisRequested, clock_id
from quorum.schemas.events.decisions import NewsVetted, QuestionScreened
from quorum.schemas.events.verdicts import (
    ANALYSIS,
    PORTFOLIO,
    PROMPT_VERSION,
    InstructionPart,
    PricePart,
    PromptPart,
    QuestionAsked,
    TextPart,
)
from quorum.schemas.fields import MAX_PARTS, MAX_PROMPT_BYTES
from quorum.schemas.zones import DAY_S

Trigger = Literal["cadence", "news", "entry", "request"]
FEED_START_NS = 5 * NS_PER_MIN
"""Time that feeds get after a downtime, before a question that it has delayed stops waiting for them."""


def adapt(desk: Desk, before: Book) -> None:
    """Restart the schedule of questions to the models if new settings change its times, or first turn voting on."""
    state = desk.voting.questions
    if _timing(before) != _timing(desk.book):
        state.schedules = {}

    markets = desk.derived(_markets)
    state.schedules = {name: each for name, each in state.schedules.items() if name in markets}
    if len(state.schedules) < len(markets):
        state.due = NEVER  # `ask_on_schedule` then adds the missing schedules


def _timing(book: Book) -> tuple[object, ...]:
    """Return the settings that decide when the scheduled questions are asked."""
    # These matter only with a calendar, where they say how long before an open the voters are asked.
    before_opens = book.calendars and (book.calendars, book.analysts.deadline_s, book.execution.at)
    return bool(book.asked), book.analysts.when == "request", book.analysts.every_min, before_opens


def _markets(desk: Desk) -> dict[str, list[str]]:
    """Return the instruments by the name of their calendar."""
    markets: dict[str, list[str]] = {}
    for each in desk.book.instruments:
        markets.setdefault(each.calendar, []).append(each.id)
    return markets


def _deadline_ns(desk: Desk) -> int:
    """Return the time that the voters have to answer."""
    return desk.book.analysts.deadline_s * NS_PER_S


def _instruction(desk: Desk) -> InstructionPart:
    return instruction_of(desk.book)


# When


def ask_on_schedule(desk: Desk) -> None:
    """Send the scheduled questions that are due to the models, except about instruments whose prices have stopped.

    A question waits for a live bar that is about to arrive, and for a feed that is down, unless it could then not be
    answered before the next question. Nothing is asked while a backlog is processed: answers cost money, and could open
    no position.
    """
    state = desk.voting.questions
    now = desk.now
    markets = desk.derived(_markets)
    if desk.book.analysts.when == "request":
        state.due = NEVER
        return

    # A new book has no schedules yet, and new settings may have dropped some.
    if state.due == NEVER:
        for market, names in markets.items():
            next_at = next_question(desk.book, desk.instruments[names[0]].calendar, now + 1)
            state.schedules.setdefault(market, QuestionSchedule(next_at))
        state.due = now

    state.due = max(state.due, desk.breakers.catching_up_until)
    if now < state.due:
        return

    due: list[InstrumentState] = []
    for market, names in markets.items():
        due += _take_due(desk, state.schedules[market], names)
    state.due = min(_next_look(desk, each) for each in state.schedules.values())
    _ask(desk, [each for each in due if _has_fresh_price(desk, each)], "cadence")


def _next_look(desk: Desk, schedule: QuestionSchedule) -> int:
    """Return when a market's schedule needs the next clock event, in ns."""
    if not schedule.awaited:
        return schedule.next_at
    if any(_lacks_price(desk, desk.instruments[name], schedule) for name in schedule.awaited):
        return desk.now + BAR_POLL_NS

    # A feed may be down for hours, so it is not polled. Its next price ends the wait; see `end_wait_for_feed`.
    return max(schedule.next_at - _deadline_ns(desk), desk.now + BAR_POLL_NS)


def end_wait_for_feed(desk: Desk, instrument: InstrumentState) -> None:
    """Request a clock event if a scheduled question waits for this instrument's feed, which has just sent a price."""
    state = desk.voting.questions
    schedule = state.schedules.get(instrument.spec.calendar)
    if not (schedule and instrument.name in schedule.awaited):
        return

    # A question that polls for a late bar gets its clock event soon enough.
    soonest = max(desk.now, desk.breakers.catching_up_until)
    if state.due > soonest + BAR_POLL_NS:
        state.due = soonest
        agenda.decide_by(desk, soonest)


def _take_due(desk: Desk, schedule: QuestionSchedule, names: list[str]) -> list[InstrumentState]:
    """Advance a market's schedule, and return its instruments that are due and wait for no bar."""
    now = desk.now
    deadline_ns = _deadline_ns(desk)
    # A new question is due for all of the market's instruments. Those that must wait stay in `awaited`.
    if now >= schedule.next_at:
        schedule.awaited = names
        schedule.last_at = schedule.next_at
        schedule.next_at = next_question(desk.book, desk.instruments[names[0]].calendar, now + deadline_ns)
    due = [desk.instruments[name] for name in schedule.awaited if name in desk.instruments]

    # A question waits for a price only while it can still be answered before the next one.
    can_wait = now + BAR_POLL_NS + deadline_ns <= schedule.next_at
    late = {
        each.name: None for each in due if can_wait and _lacks_price(desk, each, schedule) and _is_voted_on(desk, each)
    }
    if late and desk.book.votes_on_weights:  # there is one question about all instruments
        late = {each.name: None for each in due}

    # A vote waits for a feed that is down. One dead instrument must not hold up the vote on a whole portfolio, though.
    voted_on = [each for each in due if can_wait and _is_voted_on(desk, each)]
    down = {each.name: None for each in voted_on if _is_feed_down(desk, each)}
    if not desk.book.votes_on_weights or len(down) == len(voted_on):
        late |= down

    schedule.awaited = [*late]
    return [each for each in due if each.name not in late]


def _lacks_price(desk: Desk, instrument: InstrumentState, schedule: QuestionSchedule) -> bool:
    """Return whether a bar has just ended, or the question fell due in a downtime whose prices have yet to come."""
    if is_bar_due(desk, instrument):
        return True

    caught_up_at = desk.breakers.catching_up_until
    is_missed = schedule.last_at < caught_up_at and desk.now < caught_up_at + FEED_START_NS
    # The price is missing if the market was open between the last one and the time of the question.
    return is_missed and instrument.clock.age(instrument.market.priced_at, schedule.last_at) > 0


def _is_feed_down(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether a live feed has missed a bar, and sends no other price either."""
    market = instrument.market
    if not desk.has_late_bars:  # a gap in an archive is no outage
        return False
    has_missed_bar = instrument.clock.age(market.closed_until * NS_PER_S, desk.now) > desk.bar_s * NS_PER_S
    return has_missed_bar and instrument.clock.age(market.priced_at, desk.now) > grace_ns(desk.bar_s)


def _has_fresh_price(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an instrument has had a price since its last question, or in the last bar before its close."""
    seen_at = instrument.market.seen_at
    last_shown_at, _ = desk.voting.questions.asked.get(instrument.name, (0, 0.0))
    if seen_at > last_shown_at:
        return True

    # While the market is closed, its last price stays current, even if a question has already shown it.
    calendar = instrument.calendar
    is_closed = calendar is not None and not calendar.is_open(desk.now)
    return is_closed and desk.bar_s <= DAY_S and instrument.clock.age(seen_at, desk.now) < desk.bar_s * NS_PER_S


def ask_before_entries(desk: Desk) -> None:
    """Ask at once about each instrument that the rule has just begun to want.

    In a closed market the question before the open follows anyway, and knows more.
    """
    if desk.now < desk.breakers.catching_up_until:
        return
    # Each signal is asked about once, under its symbol's first listing (`lead`).
    asked_for = desk.voting.questions.signals_asked_for

    due = []
    for name in sorted({*desk.dirty, *desk.postponed}):
        instrument = desk.instruments[name]
        signal = _wanted_entry(instrument)
        is_open = instrument.calendar is None or instrument.calendar.is_open(desk.now)
        if signal and is_open and asked_for.get(instrument.primary.name) != signal:
            due.append(instrument.primary)
    _ask(desk, [*dict.fromkeys(due)], "entry")


def _wanted_entry(instrument: InstrumentState) -> str:
    """Return an id of the signal for which the rule wants a position that is not yet open; empty if there is none."""
    stated = instrument.signal.stated
    if stated is None or stated.is_locked_out or not stated.side:
        return ""
    is_held = sign(instrument.routed_listing.position.quantity) == stated.side
    is_possible = stated.side > 0 or instrument.is_shortable
    return stated.cause if is_possible and not is_held else ""


def ask_on_news(desk: Desk, vetted: NewsVetted) -> None:
    """Ask the models at once about the instruments that a news item or a tweet concerns."""
    settings = desk.book.analysts
    now = desk.now
    if (
        not (settings.models and settings.on_news)
        or settings.when == "request"
        or now < desk.breakers.catching_up_until
    ):
        return

    # The cooldown lasts at least until the last question on news can no longer be answered.
    cooldown_ns = max(settings.news_cooldown_s * NS_PER_S, _deadline_ns(desk))
    max_price_age_ns = settings.every_min * NS_PER_MIN
    asked_at = desk.voting.questions.news_asked_at

    due = []
    for name in instruments_concerned(desk, vetted.key):
        instrument = desk.instruments[name]
        has_cooled_down = now - asked_at.get(instrument.name, 0) >= cooldown_ns
        if has_cooled_down and instrument.clock.age(instrument.market.seen_at, now) <= max_price_age_ns:
            asked_at[instrument.name] = now
            due.append(instrument)
    _ask(desk, due, "news")


def ask_on_request(desk: Desk, event: AnalysisRequested) -> None:
    """Ask the models for an analysis on request.

    Their answers cause no trade, and do not affect the scheduled questions, unless the book asks only on request.
    """
    instrument = desk.instruments.get(event.instrument)
    models = desk.book.analysts.models
    if not (models and instrument and _is_voted_on(desk, instrument)):
        desk.refuse(f"no model is asked about {event.instrument}: it is not traded, or has no price")
        return
    # Here a request is the book's ordinary question, and its vote counts.
    if desk.book.analysts.when == "request":
        _ask(desk, [instrument.primary], "request", event if event.account else None)
        return

    key = PORTFOLIO if desk.book.votes_on_weights else event.instrument
    parts = _parts_of_all(desk) if key == PORTFOLIO else parts_of(desk, instrument)
    draft = _draft(desk, key, parts, "request")

    # All models are asked at once, without the screen. As shadows, they have no vote.
    analysis = replace(
        draft,
        question=ANALYSIS + draft.question,
        models=models,
        shadows=models,
        deadline_at=desk.now + _deadline_ns(desk),
    )
    _search_or_ask(desk, analysis)


# What


def _is_voted_on(desk: Desk, instrument: InstrumentState) -> bool:
    spec = instrument.spec
    return spec.traded and instrument.market.price > 0.0 and spec.is_member(desk.now) and not is_delisted(instrument)


def _ask(desk: Desk, due: list[InstrumentState], trigger: Trigger, request: AnalysisRequested | None = None) -> None:
    """Ask about each instrument that is due, or once about the portfolio. Votes on a portfolio never overlap."""
    state = desk.voting.questions

    # An instrument that is listed at several venues is asked about once, under its first listing.
    due = [each for each in due if _is_voted_on(desk, each) and each.primary is each]
    if desk.book.analysts.when == "entry":
        due = [each for each in due if _wanted_entry(each)]
        state.signals_asked_for |= {each.name: _wanted_entry(each) for each in due}

    if not desk.book.votes_on_weights:
        for instrument in due:
            _ask_about_one(desk, instrument, trigger, request)
    elif due and desk.now >= state.answerable_until:
        # The question covers every instrument, so it restarts the cooldown on news for all of them.
        state.answerable_until = desk.now + _deadline_ns(desk)
        state.news_asked_at = dict.fromkeys(desk.instruments, desk.now)
        draft = _draft(desk, PORTFOLIO, _parts_of_all(desk), trigger)
        _note_asked(desk, draft)
        _search_or_ask(desk, draft)


def _note_asked(desk: Desk, draft: QuestionAsked) -> None:
    """Note the prices and the texts from which the next question counts."""
    for part in draft.prompt:
        if type(part) is PricePart:
            desk.voting.questions.asked[part.instrument] = part.observed_at, part.close
            mark_read(desk, part.instrument)


def _ask_about_one(
    desk: Desk, instrument: InstrumentState, trigger: Trigger, request: AnalysisRequested | None
) -> None:
    """Ask about one instrument, unless an entry would be refused anyway for lack of similar past trades."""
    key = instrument.name
    parts: Sequence[PromptPart] = parts_of(desk, instrument)
    if request:
        parts = [*as_requested(desk, instrument, parts, request)]
    draft = _draft(desk, key, parts, trigger)
    _note_asked(desk, draft)

    if desk.book.spares_questions and is_unfamiliar(desk, instrument):
        about = {"instrument": key, "question": draft.question, "spared": desk.book.asked}
        desk.emit(QuestionScreened, key, desk.cause, model="", confidence=0.0, **about)
    else:
        _search_or_ask(desk, draft)


def _parts_of_all(desk: Desk) -> list[PromptPart]:
    """Return the parts of each instrument, without its least important texts if they exceed its share of a record."""
    universe = [each for _, each in sorted(desk.instruments.items()) if _is_voted_on(desk, each)]

    # The instruments get equal shares of the bytes and the parts that the instruction leaves.
    instruction_bytes = len(encode_lines([desk.derived(_instruction)]))
    max_bytes = (MAX_PROMPT_BYTES - instruction_bytes - 1) // len(universe)
    max_parts = (MAX_PARTS - 1) // len(universe)

    parts = list[PromptPart]()
    for instrument in universe:
        price, *rest = parts_of(desk, instrument)
        price = replace(price, shortable=instrument.spec.shortable)

        # The texts come last, so they are cut first. The price part says how many unread ones are missing.
        while rest and (len(rest) >= max_parts or len(encode_lines([price, *rest])) > max_bytes):
            cut = rest.pop()
            if isinstance(cut, TextPart) and not cut.is_old:
                price = replace(price, texts_left_out=price.texts_left_out + 1 + cut.retellings)
        if len(encode_lines([price])) <= max_bytes:
            parts += [price, *rest][:max_parts]
    return parts


def _search_or_ask(desk: Desk, draft: QuestionAsked) -> None:
    if desk.book.retrieves:
        search(desk, draft)
    else:
        ask(desk, draft)


def _draft(desk: Desk, instrument: str, parts: Sequence[PromptPart], trigger: Trigger) -> QuestionAsked:
    """Build a question that names no models yet. It gets its event id and its times when it is sent."""
    settings = desk.book.analysts
    name = desk.book.name
    prompt = (desk.derived(_instruction), *parts)
    # A scheduled question's id is derived from its time, and any other's from the record that has caused it.
    occasion = clock_id(name, desk.now) if trigger == "cadence" else desk.cause
    deadline_s = settings.screen_deadline_s if settings.screen else settings.deadline_s
    return QuestionAsked(
        id="",
        key=instrument,
        occurred_at=0,
        observed_at=0,
        question=derived_id(occasion, f"{name}/analysts:{instrument}", 0),
        instrument=instrument,
        models=(),
        prompt=prompt,
        prompt_version=settings.prompt.id if settings.prompt else PROMPT_VERSION,
        prompt_sha256=digest_of(prompt),
        deadline_at=desk.now + deadline_s * NS_PER_S,
        trigger=trigger,
    )
