"""Decides which instruments the models are asked about, and when: on a schedule, and at once on vetted news.

`analysts.when` may limit that to the instruments that the strategy wants to enter, or to requests.

A new question about an instrument waits until the last one of its kind can no longer be answered. Questions consist of
typed sections that cite the events they reflect. By default they contain nothing about the portfolio, so a what-if run
with other limits finds the same recorded answers. `Book.questions_depend_on_trades` has the exceptions.
"""

from collections.abc import Sequence
from typing import Literal

from msgspec.structs import replace

from quorum.agents import agenda
from quorum.agents.consensus.asking import ask
from quorum.agents.consensus.documents import request_passages
from quorum.agents.consensus.plans import record_position
from quorum.agents.consensus.prompt import digest_of, instruction_of
from quorum.agents.consensus.schedule import next_question_at
from quorum.agents.consensus.sections import prompt_sections
from quorum.agents.desk import Desk
from quorum.agents.ingestion.corporate_actions import is_delisted
from quorum.agents.ingestion.late_bars import is_bar_due
from quorum.agents.ingestion.text_window import instruments_concerned, mark_read
from quorum.agents.instrument import InstrumentState
from quorum.agents.memory.recall import is_unfamiliar
from quorum.agents.state.breakers import Breakers
from quorum.agents.state.consensus import NEVER_SHOWN, QuestionSchedule, ShownPrice, Voting
from quorum.agents.state.ingestion import Texts
from quorum.agents.state.snapshot import NEVER
from quorum.ledger.position import sign
from quorum.market.bars import BAR_POLL_NS, grace_ns
from quorum.schemas.base import NS_PER_MIN, NS_PER_S, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.book.texts import poll_patience_s
from quorum.schemas.codec import encode_lines
from quorum.schemas.events.control import AnalysisRequested, BacklogFound, clock_id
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
"""What has caused a question. `cadence` is the schedule."""
FEED_START_NS = 5 * NS_PER_MIN
"""After a downtime, a question that it has delayed waits this long for the feeds."""
MAX_TEXT_DELAY_NS = NS_PER_MIN
"""After a longer downtime, questions wait for the first poll of the feeds of texts."""
FIRST_POLL_AFTER_NS = 10 * NS_PER_S
"""The time from a book's start until its feeds have sent their first requests."""
_UNSET_UNTIL_SCHEDULES_ARE_BUILT = NEVER
"""The timer of the questions has this value while a calendar lacks its schedule, as in a new book."""


def on_settings(desk: Desk, old_book: Book) -> None:
    """Restart the schedule of questions to the models if new settings change its times, or first turn voting on."""
    questions = desk.voting.questions
    if _schedule_settings(old_book) != _schedule_settings(desk.book):
        questions.schedules = {}

    # Each trading calendar that the book still uses has one schedule.
    calendars = desk.cached(_instruments_by_calendar)
    questions.schedules = {name: schedule for name, schedule in questions.schedules.items() if name in calendars}
    if len(questions.schedules) < len(calendars):
        # At the next clock event, `ask_on_schedule` sees this, adds the missing schedules and sets the timer.
        questions.due = _UNSET_UNTIL_SCHEDULES_ARE_BUILT


def _schedule_settings(book: Book) -> tuple[object, ...]:
    """Return the settings that decide when the scheduled questions are asked, for comparison."""
    has_models_to_ask = bool(book.asked)  # the voters, the screening model, and those on trial
    asks_only_on_request = book.analysts.when == "request"
    # These matter only with a calendar, where they say how long before an open the voters are asked.
    pre_open_settings = (book.calendars, book.analysts.deadline_s, book.execution.at) if book.calendars else None
    return has_models_to_ask, asks_only_on_request, book.analysts.every_min, pre_open_settings


def _instruments_by_calendar(desk: Desk) -> dict[str, list[str]]:
    """Return the names of the book's instruments, by the name of their trading calendar."""
    names_by_calendar: dict[str, list[str]] = {}
    for instrument in desk.book.instruments:
        names_by_calendar.setdefault(instrument.calendar, []).append(instrument.id)
    return names_by_calendar


def _time_to_answer_ns(book: Book) -> int:
    """Return how long the models have to answer a question."""
    return book.analysts.deadline_s * NS_PER_S


def _instruction(desk: Desk) -> InstructionPart:
    """Return the instruction that opens the book's prompts, in the form that `desk.cached` caches."""
    return instruction_of(desk.book)


# Scheduled questions


def ask_on_schedule(desk: Desk) -> None:
    """Ask the models the scheduled questions that are due, except about instruments whose prices have stopped."""
    questions = desk.voting.questions
    names_by_calendar = desk.cached(_instruments_by_calendar)
    if desk.book.analysts.when == "request":
        questions.due = NEVER
        return

    # A new book has no schedules yet, and new settings may have dropped some. Each trading calendar needs one.
    if questions.due == _UNSET_UNTIL_SCHEDULES_ARE_BUILT:
        for calendar_name, instrument_names in names_by_calendar.items():
            calendar = desk.instruments[instrument_names[0]].calendar
            first_at = next_question_at(desk.book, calendar, earliest=desk.now + 1)
            questions.schedules.setdefault(calendar_name, QuestionSchedule(first_at))
        questions.due = desk.now

    questions.due = max(questions.due, _caught_up_at(desk))
    if desk.now < questions.due:
        return

    ready: list[InstrumentState] = []
    for calendar_name, instrument_names in names_by_calendar.items():
        ready += _advance_schedule(desk, questions.schedules[calendar_name], instrument_names)
    questions.due = min(_next_check_at(desk, schedule) for schedule in questions.schedules.values())
    _ask_about(
        desk,
        [instrument for instrument in ready if _has_fresh_price(desk.voting, instrument, desk.bar_s, desk.now)],
        "cadence",
    )


def _next_check_at(desk: Desk, schedule: QuestionSchedule) -> int:
    """Return when a schedule of questions next needs a clock event: to ask, or to look for a late price again."""
    if not schedule.awaiting_price:
        return schedule.next_at
    next_poll_at = desk.now + BAR_POLL_NS
    if any(
        _expects_price_soon(desk.breakers, desk.instruments[name], schedule, desk.bar_s, desk.now)
        for name in schedule.awaiting_price
    ):
        return next_poll_at

    # A feed may be down for hours, so it is not polled. Its next price calls `wake_question_waiting_for_feed`.
    last_chance_at = schedule.next_at - _time_to_answer_ns(desk.book)
    return max(last_chance_at, next_poll_at)


def wake_question_waiting_for_feed(desk: Desk, instrument: InstrumentState) -> None:
    """Request a clock event if a scheduled question waits for this instrument's feed, which has just sent a price."""
    if would_price_wake_question(desk, instrument):
        can_ask_at = _can_ask_at(desk)
        desk.voting.questions.due = can_ask_at
        agenda.decide_by(desk, can_ask_at)


def would_price_wake_question(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether an instrument's next price would bring forward the timer of a question that waits for it."""
    questions = desk.voting.questions
    schedule = questions.schedules.get(instrument.spec.calendar)
    if not (schedule and instrument.name in schedule.awaiting_price):
        return False

    # The timer stays if it fires soon anyway to poll for a late bar. Its clock event ends the wait.
    return questions.due > _can_ask_at(desk) + BAR_POLL_NS


def _can_ask_at(desk: Desk) -> int:
    """Return the earliest time for a scheduled question."""
    return max(desk.now, _caught_up_at(desk))


def _caught_up_at(desk: Desk) -> int:
    """Return when the book has the prices and texts that it missed in its last outage.

    Before that, answers would cost money, and could open no position or would lack the news.
    """
    return max(desk.breakers.catching_up_until, desk.voting.questions.resumes_at)


def on_backlog(desk: Desk, backlog: BacklogFound) -> None:
    """Put the questions off until an outage's backlog is over, and the feeds have had time to fetch what it missed."""
    if backlog.is_planned:  # such a book fetches its texts before it runs
        return
    resumes_at = backlog.until

    # Feeds start with the book, and only a shorter outage is within their usual delay.
    reads_texts = desk.book.follow or desk.texts.fingerprints
    if reads_texts and backlog.until - desk.now > MAX_TEXT_DELAY_NS:
        resumes_at += FIRST_POLL_AFTER_NS + round(poll_patience_s(len(desk.instruments)) * NS_PER_S)
    questions = desk.voting.questions
    questions.resumes_at = max(questions.resumes_at, resumes_at)


def _advance_schedule(desk: Desk, schedule: QuestionSchedule, instrument_names: list[str]) -> list[InstrumentState]:
    """Advance the schedule of one calendar's instruments, and return those to ask about now.

    Those whose question is due, but waits for a price, stay in the schedule's `awaiting_price`.
    """
    now = desk.now
    time_to_answer_ns = _time_to_answer_ns(desk.book)
    if now >= schedule.next_at:
        calendar = desk.instruments[instrument_names[0]].calendar
        schedule.awaiting_price = instrument_names
        schedule.last_at = schedule.next_at
        schedule.next_at = next_question_at(desk.book, calendar, earliest=now + time_to_answer_ns)
    unasked = [desk.instruments[name] for name in schedule.awaiting_price if name in desk.instruments]

    # A question waits for a price only while it can still be answered before the next one.
    can_wait = now + BAR_POLL_NS + time_to_answer_ns <= schedule.next_at
    waiting_names = _worth_waiting_for(desk, schedule, unasked) if can_wait else {}
    schedule.awaiting_price = list(waiting_names)
    return [instrument for instrument in unasked if instrument.name not in waiting_names]


def _worth_waiting_for(desk: Desk, schedule: QuestionSchedule, unasked: list[InstrumentState]) -> dict[str, None]:
    """Return the names of the instruments whose scheduled question should wait for a late bar or a dead feed."""
    votable = [instrument for instrument in unasked if _is_votable(instrument, desk.now)]
    with_late_price = [
        instrument
        for instrument in votable
        if _expects_price_soon(desk.breakers, instrument, schedule, desk.bar_s, desk.now)
    ]
    with_dead_feed = [instrument for instrument in votable if _is_feed_down(desk, instrument)]

    # A portfolio has one question about all instruments. All of them wait for a price that is about to arrive, but
    # one dead feed must not hold up the whole vote.
    if desk.book.votes_on_weights:
        if with_late_price:
            with_late_price = unasked
        if len(with_dead_feed) < len(votable):
            with_dead_feed = []
    return dict.fromkeys(instrument.name for instrument in with_late_price + with_dead_feed)


def _expects_price_soon(
    breakers: Breakers, instrument: InstrumentState, schedule: QuestionSchedule, bar_s: int, now: int
) -> bool:
    """Return whether a price that a scheduled question should show is about to arrive.

    That is so if a bar has just ended, or if the question fell due in a downtime whose prices have yet to come.
    """
    if is_bar_due(instrument, bar_s, now):
        return True

    caught_up_at = breakers.catching_up_until
    fell_due_in_downtime = schedule.last_at < caught_up_at
    are_feeds_starting = now < caught_up_at + FEED_START_NS
    if not (fell_due_in_downtime and are_feeds_starting):
        return False

    # A price is missing only if the market was open between the last one and the time of the question.
    unpriced_trading_ns = instrument.clock.age(instrument.market.priced_at, schedule.last_at)
    return unpriced_trading_ns > 0


def _is_feed_down(desk: Desk, instrument: InstrumentState) -> bool:
    """Return whether a live feed has missed a bar, and sends no other price either. Only trading time counts."""
    if not desk.has_late_bars:  # only live bars arrive after their end, and a gap in an archive is no outage
        return False
    market = instrument.market
    since_last_bar_ns = instrument.clock.age(market.closed_until * NS_PER_S, desk.now)
    has_missed_bar = since_last_bar_ns > desk.bar_s * NS_PER_S
    return has_missed_bar and instrument.clock.age(market.priced_at, desk.now) > grace_ns(desk.bar_s)


def _has_fresh_price(voting: Voting, instrument: InstrumentState, bar_s: int, now: int) -> bool:
    """Return whether an instrument's last price is recent enough to ask the models about it."""
    price_observed_at = instrument.market.seen_at
    last_shown = voting.questions.last_shown.get(instrument.name, NEVER_SHOWN)
    if price_observed_at > last_shown.observed_at:
        return True

    # While the market is closed, a price from its last bar stays current, even if a question has already shown it.
    calendar = instrument.calendar
    is_closed = calendar is not None and not calendar.is_open(now)
    are_bars_daily_or_shorter = bar_s <= DAY_S
    if not (is_closed and are_bars_daily_or_shorter):
        return False
    trading_since_price_ns = instrument.clock.age(price_observed_at, now)
    return trading_since_price_ns < bar_s * NS_PER_S


# Questions on signals, news and requests


def ask_before_entries(desk: Desk) -> None:
    """Ask the models at once about each instrument in which the strategy has just begun to want a position."""
    if desk.now < _caught_up_at(desk):
        return

    # Only an instrument that awaits a decision, now or from an earlier moment, can have a new signal. But any may have
    # got one while the questions waited for the feeds.
    has_just_resumed = desk.now < desk.voting.questions.resumes_at + _time_to_answer_ns(desk.book)
    undecided_names = sorted(desk.instruments if has_just_resumed else {*desk.dirty, *desk.postponed})
    last_asked_signals = desk.voting.questions.signals_asked_for

    to_ask: dict[InstrumentState, None] = {}
    for name in undecided_names:
        instrument = desk.instruments[name]
        signal_id = _unfilled_signal_id(instrument)
        # Each signal is asked about once, under its symbol's primary listing.
        is_new_signal = signal_id != "" and signal_id != last_asked_signals.get(instrument.primary.name)
        # In a closed market, the scheduled question before the open follows anyway, and knows more.
        is_market_open = instrument.calendar is None or instrument.calendar.is_open(desk.now)
        if is_new_signal and is_market_open:
            to_ask[instrument.primary] = None
    _ask_about(desk, list(to_ask), "entry")


def _unfilled_signal_id(instrument: InstrumentState) -> str:
    """Return the id of the strategy's signal if that calls for a position which is not yet open, and otherwise ""."""
    signal = instrument.signal.latest_target
    if signal is None or signal.side == 0:
        return ""
    if signal.is_locked_out:  # the book has given up this signal, for example after its stop was hit
        return ""

    has_position = sign(instrument.routed_listing.position.quantity) == signal.side
    is_side_allowed = signal.side > 0 or instrument.is_shortable
    return signal.cause if is_side_allowed and not has_position else ""


def ask_on_news(desk: Desk, news: NewsVetted) -> None:
    """Ask the models at once about the instruments that a news item or a post concerns."""
    settings = desk.book.analysts
    now = desk.now
    asks_on_news = bool(settings.models) and settings.on_news and settings.when != "request"
    is_catching_up = now < desk.breakers.catching_up_until
    if not asks_on_news or is_catching_up:
        return

    # The cooldown lasts at least until the last question on news can no longer be answered.
    cooldown_ns = max(settings.news_cooldown_s * NS_PER_S, _time_to_answer_ns(desk.book))
    max_price_age_ns = settings.every_min * NS_PER_MIN
    news_asked_at = desk.voting.questions.news_asked_at

    to_ask = []
    for name in instruments_concerned(desk, news.key):
        instrument = desk.instruments[name]
        if now - news_asked_at.get(instrument.name, 0) < cooldown_ns:
            continue
        price_age_ns = instrument.clock.age(instrument.market.seen_at, now)
        if price_age_ns <= max_price_age_ns:
            news_asked_at[instrument.name] = now
            to_ask.append(instrument)
    _ask_about(desk, to_ask, "news")


def ask_on_request(desk: Desk, request: AnalysisRequested) -> None:
    """Ask the models for an analysis that a person has requested.

    Their answers cause no trade, and do not affect the scheduled questions, unless the book asks only on request.
    """
    instrument = desk.instruments.get(request.instrument)
    models = desk.book.analysts.models
    if not (models and instrument and _is_votable(instrument, desk.now)):
        desk.refuse("analysis_refused", instrument=request.instrument)
        return

    # A book that asks only on request has no other questions, so the vote on this one counts.
    if desk.book.analysts.when == "request":
        # If the person has sent their own account, the question shows that instead of the book's.
        personal_request = request if request.account else None
        _ask_about(desk, [instrument.primary], "request", personal_request)
        return

    if desk.book.votes_on_weights:
        draft = _draft_question(desk, PORTFOLIO, _portfolio_sections(desk), "request")
    else:
        draft = _draft_question(desk, request.instrument, prompt_sections(desk, instrument), "request")

    # All models are asked at once, without the screening model. As shadows, they have no vote.
    analysis = replace(
        draft,
        question=ANALYSIS + draft.question,
        models=models,
        shadows=models,
        deadline_at=desk.now + _time_to_answer_ns(desk.book),
    )
    _submit(desk, analysis)


# Building and submitting questions


def _is_votable(instrument: InstrumentState, now: int) -> bool:
    """Return whether the models may be asked about an instrument: the book can trade it now, and it has a price."""
    spec = instrument.spec
    return spec.traded and instrument.market.price > 0.0 and spec.is_member(now) and not is_delisted(instrument)


def _ask_about(
    desk: Desk, instruments: list[InstrumentState], trigger: Trigger, request: AnalysisRequested | None = None
) -> None:
    """Ask the models one question about each of these instruments, or one about the whole portfolio."""
    questions = desk.voting.questions

    # A symbol that is listed at several venues is asked about once, under its primary listing.
    primaries = [instrument for instrument in instruments if instrument.primary is instrument]
    to_ask = [instrument for instrument in primaries if _is_votable(instrument, desk.now)]

    # With `analysts.when: entry`, the book asks only where the strategy wants to open a position.
    if desk.book.analysts.when == "entry":
        to_ask = [instrument for instrument in to_ask if _unfilled_signal_id(instrument)]
        for instrument in to_ask:
            questions.signals_asked_for[instrument.name] = _unfilled_signal_id(instrument)

    if not desk.book.votes_on_weights:
        for instrument in to_ask:
            _ask_about_instrument(desk, instrument, trigger, request)
    elif to_ask:
        _ask_about_portfolio(desk, trigger)


def _ask_about_instrument(
    desk: Desk, instrument: InstrumentState, trigger: Trigger, request: AnalysisRequested | None
) -> None:
    """Ask about one instrument, unless an entry would be rejected anyway for lack of similar past trades."""
    draft = _draft_question(desk, instrument.name, prompt_sections(desk, instrument, request), trigger)
    _mark_shown(desk.voting, desk.texts, draft)
    record_position(desk, draft)

    # A vote that could change nothing is not paid for. It is logged as screened out, with the models that were spared.
    skips_unfamiliar_entries = desk.book.spares_questions
    if skips_unfamiliar_entries and is_unfamiliar(desk, instrument):
        unasked_models = desk.book.asked  # all that the book would have asked
        desk.emit(
            QuestionScreened,
            instrument.name,
            desk.cause,
            instrument=instrument.name,
            question=draft.question,
            model="",
            confidence=0.0,
            spared=unasked_models,
        )
    else:
        _submit(desk, draft)


def _ask_about_portfolio(desk: Desk, trigger: Trigger) -> None:
    """Ask the models for the portfolio's weights, unless the last such question is still open."""
    questions = desk.voting.questions
    if desk.now < questions.portfolio_deadline_at:
        return
    questions.portfolio_deadline_at = desk.now + _time_to_answer_ns(desk.book)

    # The question covers every instrument, so it restarts the cooldown on news for all of them.
    questions.news_asked_at = dict.fromkeys(desk.instruments, desk.now)
    draft = _draft_question(desk, PORTFOLIO, _portfolio_sections(desk), trigger)
    _mark_shown(desk.voting, desk.texts, draft)
    _submit(desk, draft)


def _mark_shown(voting: Voting, texts: Texts, draft: QuestionAsked) -> None:
    """Record the prices that a question shows and mark its texts as read, so that the next one can tell what is new."""
    for section in draft.prompt:
        if type(section) is PricePart:
            voting.questions.last_shown[section.instrument] = ShownPrice(section.observed_at, section.close)
            mark_read(texts, section.instrument)


def _portfolio_sections(desk: Desk) -> list[PromptPart]:
    """Return the prompt's sections for all instruments, each cut to its share of the maximum size of a prompt."""
    instruments = [desk.instruments[name] for name in sorted(desk.instruments)]
    votable = [instrument for instrument in instruments if _is_votable(instrument, desk.now)]

    # The instruments get equal shares of what the instruction leaves, which is itself one section. Sizes are measured
    # as JSON lines, and the prompt is a JSON array, which is one byte longer.
    instruction_bytes = len(encode_lines([desk.cached(_instruction)]))
    max_bytes = (MAX_PROMPT_BYTES - instruction_bytes - 1) // len(votable)
    max_sections = (MAX_PARTS - 1) // len(votable)

    sections = list[PromptPart]()
    for instrument in votable:
        price, *details = prompt_sections(desk, instrument)
        price = replace(price, shortable=instrument.spec.shortable)
        sections += _cut_to_fit(price, details, max_sections, max_bytes)
    return sections


def _cut_to_fit(price: PricePart, details: Sequence[PromptPart], max_sections: int, max_bytes: int) -> list[PromptPart]:
    """Return an instrument's price section and as many of its further prompt sections as fit within both limits.

    The result is empty if not even the price fits.
    """
    # The least important sections come last, so they are cut first.
    remaining = list(details)
    while remaining and (1 + len(remaining) > max_sections or len(encode_lines([price, *remaining])) > max_bytes):
        dropped = remaining.pop()

        # The models are told how many unread texts are missing. A text also stands for the others with the same story.
        if isinstance(dropped, TextPart) and not dropped.is_old:
            price = replace(price, texts_left_out=price.texts_left_out + 1 + dropped.retellings)

    if len(encode_lines([price])) > max_bytes:
        return []
    return [price, *remaining][:max_sections]


def _submit(desk: Desk, draft: QuestionAsked) -> None:
    """Send a question to the models, or first have passages retrieved for it if the book has documents."""
    if desk.book.retrieves:
        request_passages(desk, draft)
    else:
        ask(desk, draft)


def _draft_question(desk: Desk, subject: str, sections: Sequence[PromptPart], trigger: Trigger) -> QuestionAsked:
    """Build a question about `subject`, an instrument or `PORTFOLIO`. It gets its models, event id and times later."""
    settings = desk.book.analysts
    book_name = desk.book.name
    prompt = (desk.cached(_instruction), *sections)

    # A scheduled question's id is derived from its time, and any other's from the record that has caused it.
    cause_id = clock_id(book_name, desk.now) if trigger == "cadence" else desk.cause
    # If the book has a screening model, that is asked first, and has its own deadline.
    time_to_answer_s = settings.screen_deadline_s if settings.screen else settings.deadline_s

    return QuestionAsked(
        id="",
        key=subject,
        occurred_at=0,
        observed_at=0,
        question=derived_id(cause_id, f"{book_name}/analysts:{subject}", 0),
        instrument=subject,
        models=(),
        prompt=prompt,
        prompt_version=settings.prompt.id if settings.prompt else PROMPT_VERSION,
        prompt_sha256=digest_of(prompt),
        deadline_at=desk.now + time_to_answer_s * NS_PER_S,
        trigger=trigger,
    )
