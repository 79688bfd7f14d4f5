"""Finds settings that are valid one by one but contradict each other."""

import re
from collections.abc import Iterator

from quorum.schemas.base import quote_of, venue_of
from quorum.schemas.book.book import Book
from quorum.schemas.book.exits import EXITS
from quorum.schemas.book.instrument import Instrument, implied_by, times_of
from quorum.schemas.book.lessons import known_conditions
from quorum.schemas.book.risk import is_lower_bound
from quorum.schemas.book.voters import ModelSettings, reserved_fields
from quorum.schemas.book.web_search import searches_web
from quorum.schemas.currencies import SUBUNITS, currency_of, is_same_money
from quorum.schemas.events.accounting import VOTE_NAME
from quorum.schemas.fields import MAX_ITEMS
from quorum.schemas.signing import CONFIRM_ONLY, key_bytes
from quorum.schemas.voter_inputs import INPUTS, input_of, is_given
from quorum.schemas.zones import DAY_S, unix_time


def contradictions(book: Book) -> Iterator[tuple[str, str]]:
    """Yield each contradiction between valid settings: the field, and what is wrong with it."""
    if len({instrument.id for instrument in book.instruments}) < len(book.instruments):
        yield "instruments", "an instrument is listed twice; remove the duplicate"
    if book.features.ema_fast >= book.features.ema_slow:
        yield "features.ema_fast", "must be shorter than ema_slow"
    for field in ("corroborate_min", "review_min"):
        if (getattr(book.text, field) or 0) > book.text.window_min:
            yield f"text.{field}", "is longer than text.window_min, after which no question shows the text; shorten it"
    if book.venue.maker_bps + book.venue.taker_bps < 0:
        yield "venue.maker_bps", "the maker rebate is larger than the taker fee; lower the rebate, or raise taker_bps"
    yield from unknown_voters(book)
    yield from _unknown_market(book)
    yield from _replay_contradictions(book)
    yield from _document_contradictions(book)
    yield from _memory_contradictions(book)
    yield from book.breakers.contradictions()
    yield from _command_contradictions(book)
    yield from _check_contradictions(book)
    yield from _calendar_contradictions(book)
    yield from _weight_vote_contradictions(book) if book.votes_on_weights else ()
    yield from _exit_contradictions(book)
    yield from _cost_contradictions(book)
    yield from _timing_contradictions(book)
    yield from _routing_contradictions(book)
    yield from _lesson_contradictions(book)
    yield from _currency_contradictions(book)
    yield from _account_contradictions(book)
    for i, instrument in enumerate(book.instruments):
        for field, wrong in (*_margin_contradictions(instrument), *_date_contradictions(instrument, book)):
            yield f"instruments[{i}].{field}", wrong
    yield from _voting_contradictions(book)


def _check_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    """Yield names in pre-trade checks that match nothing. A typo must not turn a limit off."""
    risk = book.risk
    groups = {f"groups.{name}.instruments": group.instruments for name, group in risk.groups.items()}
    for field, names in {"restricted": risk.restricted, "max_quantity": tuple(risk.max_quantity), **groups}.items():
        for name in names:
            if not any(instrument.is_among([name]) for instrument in book.instruments):
                yield (
                    f"risk.{field}",
                    f"{name} is not an instrument or symbol of the book; correct the name or remove it",
                )
    for venue in risk.hours:
        if all(venue_of(instrument.id) != venue for instrument in book.instruments):
            yield f"risk.hours.{venue}", f"no instrument ends in @{venue}; correct the name or remove it"


def _calendar_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    for i, each in enumerate(book.instruments):
        if each.calendar and each.calendar not in book.calendars:
            yield f"instruments[{i}].calendar", f"{each.calendar} is not under `calendars`; list its sessions there"
        if each.calendar and venue_of(each.id) in book.risk.hours and book.features.bar_s >= DAY_S:
            yield "risk.hours", "would reject entries on daily bars, which are decided after the close; remove it"
    for name in sorted(book.calendars.keys() - {each.calendar for each in book.instruments}):
        yield f"calendars.{name}", f"no instrument has `calendar: {name}`; add that, or remove the calendar"


def _weight_vote_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    voters = len(book.analysts.models)
    consensus = book.consensus
    if not voters:
        yield "analysts.models", "portfolio_vote needs models to ask; name some"
    if consensus.agree <= voters // 2:
        yield "consensus.agree", f"a vote on weights needs a majority; set it to {voters // 2 + 1} or more"
    if len([each for each in book.instruments if each.traded]) > MAX_ITEMS:
        yield "instruments", f"a vote on weights takes at most {MAX_ITEMS}; list fewer, or use a @portfolio"
    settings = {
        "strategy.mode": book.strategy.mode == "advisory",
        "analysts.prompt: {{votes}}": book.shows("votes"),
        **{f"models.{name}.weights": each.weights and each.weights.trained for name, each in book.models.items()},
    }
    for field in filter(settings.get, settings):
        yield field, "applies to votes on single instruments, not to portfolio_vote; remove this setting"


def _exit_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    exits = book.exits
    strategy = book.strategy
    may_have_stop = book.sets_stop or not isinstance(strategy.rule, str)
    if any(EXITS[setting].needs_stop for setting in exits.in_use) and not may_have_stop:
        yield "exits", "a managed position needs a stop-loss from the start; set exits.stop_pct or strategy.stop_atr"


def _replay_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    start = book.replay.start
    end = book.replay.end
    for field, day in (("replay.from", start), ("replay.to", end)):
        if day and unix_time(day) is None:
            yield field, f"there is no day {day}; write a valid date, such as 2025-03-01"
    if end and end <= start:
        yield "replay.to", "must be after replay.from"


def _document_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    if book.documents and book.documents.passages and book.slots and not book.retrieves:
        yield "documents", "the prompt has no slot {{documents}}; add it, or set documents.passages to 0"


def _memory_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    if book.rag and book.rag.min_similar_trades > min(book.rag.max_similar_trades, book.rag.max_trades):
        yield "rag.min_similar_trades", "is above max_similar_trades or max_trades, so no entry would be judged"


def _lesson_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    lessons = book.lessons
    known = known_conditions(book.asked)
    kept = min(lessons.window_trades, book.rag.max_trades) if book.rag else lessons.window_trades
    if lessons.learn and kept < lessons.fewest_trades:
        yield "lessons.min_trades", f"needs lessons.window_trades and rag.max_trades of {lessons.fewest_trades} or more"
    for i, conditions in enumerate(lessons.avoid):
        field = f"lessons.avoid[{i}]"
        kinds = [each.partition("=")[0] for each in conditions]
        if not conditions:
            yield field, "would refuse every entry; name a condition, such as weekday=sun"
        for kind, condition in zip(kinds, conditions, strict=True):
            if condition not in known:
                choices = ", ".join(each for each in known if each.startswith(f"{kind}=")) or "those in docs/risk.md"
                yield field, f"{condition!r} cannot hold in this book; use one of {choices}"
            if kinds.count(kind) > 1 and kind not in ("pattern", "model"):
                yield field, f"all its conditions must hold at once; give each `{kind}` a list of its own"


def missing_fees(book: Book) -> Iterator[tuple[str, str]]:
    """Yield each fee per unit that an instrument lacks, because that of another kind has replaced the basis points."""
    for each in book.instruments:
        fees = book.venue.at(each.id)
        if each.traded and (fees.fee_per_share or fees.fee_per_contract) and not fees.in_bps(each, 1.0, 1):
            missing = "fee_per_share" if each.kind == "spot" else "fee_per_contract"
            yield f"venue.{missing}", f"{each.id} has `kind: {each.kind}` and would trade for free; set its fee"


def _cost_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    yield from missing_fees(book)
    for name in book.venue.interest:
        if not any(is_same_money(name, held) for held in (book.currency, *book.conversions)):
            yield f"venue.interest.{name}", f"the book has no {name}; correct the name or remove it"
    named = {name for each in book.instruments for name in (each.id, venue_of(each.id))}
    for name, fees in book.venue.fees.items():
        if name not in named:
            yield (
                f"venue.fees.{name}",
                f"no instrument {'is ' if '@' in name else 'ends in @'}{name}; correct the name or remove it",
            )
        if fees.maker_bps + fees.taker_bps < 0:
            yield (
                f"venue.fees.{name}.maker_bps",
                "the maker rebate is larger than the taker fee; lower the rebate, or raise taker_bps",
            )


def _timing_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    at = book.execution.at
    strategy = book.strategy
    if at != "now" and book.execution.entries_rest:
        yield "execution.at", f"a limit entry cannot be timed for the {at}; remove this, or execution.style"
    votes_lead = book.asked and not book.votes_on_weights and (strategy.rule == "none" or strategy.mode == "override")
    if at in ("open", "close") and votes_lead:
        yield "execution.at", "a vote that decides alone always trades at once; remove this, or let it confirm a rule"


def _routing_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    if not book.execution.route:
        return
    if book.risk.manual_trades:
        yield "execution.route", "manual trades cannot be routed; turn off this or risk.manual_trades"
    for i, listings in enumerate(book.listings):
        own = book.instruments[i]
        first = book.instruments[listings[0]]
        if (own.multiplier, own.kind) != (first.multiplier, first.kind):
            yield f"instruments[{i}]", f"must have the kind and the multiplier of {first.id} to be routed with it"
        if (own.quoted_in, own.traded) != (first.quoted_in, first.traded):
            yield f"instruments[{i}]", f"must have the same `currency` and `traded` as {first.id} to be routed with it"
        if own.expiry and own is not first:
            yield f"instruments[{i}]", "a future cannot be routed, because it is closed and rolled at one venue"


def _command_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    """Yield operators without a usable key, and entries of `may_rise_to` and `may_fall_to` that have no effect."""
    for name, key in book.operators.items():
        try:
            key_bytes(key)
        except ValueError as error:
            yield f"operators.{name}", str(error)
    if book.operators and all(key.lstrip().startswith(CONFIRM_ONLY) for key in book.operators.values()):
        yield "operators", "all keys are confirm-only, so nobody could pause, kill or change the book; add your own"
    for name, most in book.risk.may_rise_to.items():
        limit = getattr(book.risk, name, None)
        if not isinstance(limit, (int, float)) or most < limit:
            yield f"risk.may_rise_to.{name}", "is not a limit of `risk`, or is lower than the limit itself"
        elif is_lower_bound(name):
            yield f"risk.may_rise_to.{name}", "is a lower bound, which may always rise; use may_fall_to"
    for name, least in book.risk.may_fall_to.items():
        limit = getattr(book.risk, name, None)
        if not is_lower_bound(name) or not isinstance(limit, (int, float)) or least > limit:
            yield f"risk.may_fall_to.{name}", "is not a lower bound of `risk`, or is higher than the bound itself"


def _account_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    """Yield accounts that do not match the instruments. Paper profits must never size a real order."""
    venues = {instrument.id: venue_of(instrument.id) for instrument in book.instruments}
    for venue, account in book.accounts.items():
        if venue not in venues.values():
            yield f"accounts.{venue}", f"no instrument's id ends in @{venue}; correct the name or remove the account"
        if (account.kind == "ccxt") != bool(account.exchange):
            yield (
                f"accounts.{venue}.exchange",
                "kind ccxt needs the id of an exchange, such as binance; for other kinds, remove it",
            )
        if sum(other.name == account.name for other in book.accounts.values()) > 1:
            yield f"accounts.{venue}", "the account is listed twice; if these are two accounts, give each a `profile`"
        for instrument in account.other_holdings:
            if venues.get(instrument) != venue:
                yield f"accounts.{venue}.other_holdings", f"{instrument} is not one of the book's instruments there"
    for instrument, venue in venues.items():
        if book.accounts and venue not in book.accounts:
            yield "accounts", f"{instrument} has no account, and a book cannot mix paper with real money; add one"
    yield from _testnet_contradictions(book)
    yield from _takeover_contradictions(book)


def _takeover_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    if not book.holdings.managed:
        return
    if book.execution.route:
        yield "holdings.managed", "does not work with execution.route; remove one of them"
    instruments = {each.id: each for each in book.instruments if each.traded}
    for name, holding in book.holdings.positions.items():
        field = f"holdings.positions.{name}"
        instrument = instruments.get(name)
        account = book.accounts.get(venue_of(name))
        if instrument is None or instrument.kind != "spot":
            yield field, "with `managed`, name a traded spot instrument by its id, as in NVDA@alpaca"
        elif holding.quantity % instrument.lot_size:
            yield field, f"the quantity is no multiple of the lot size {instrument.lot_size:f}; round it down"
        elif holding.quantity < 0 and not instrument.shortable:
            yield field, "is short; set `shortable: true` on its instrument"
        elif account and account.kind == "own":
            yield field, "your own executor cannot take it over; remove `managed`"
        elif account and name not in account.other_holdings:
            yield field, f"list it under accounts.{venue_of(name)}.other_holdings too"


def _testnet_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    for venue, account in book.accounts.items():
        if account.profile == "testnet":
            yield f"accounts.{venue}.profile", "a profile is a real account; for play money, write `testnet: true`"
        if account.testnet and not all(other.testnet for other in book.accounts.values()):
            yield f"accounts.{venue}.testnet", "a book cannot mix a testnet with real money; make it two books"


def _currency_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    """Yield instruments whose currency cannot be converted: every size and limit would be wrong."""
    conversions = book.conversions
    for i, instrument in enumerate(book.instruments):
        quote = instrument.quoted_in
        field = f"instruments[{i}]"
        wrong = f"{instrument.id} is quoted in {quote}, but the book is kept in {book.currency}"
        named = currency_of(instrument.id) or quote
        if quote_of(instrument.id) and not is_same_money(named, quote) and SUBUNITS.get(named) != quote:
            yield f"{field}.currency", f"differs from the quote currency in {instrument.id}; remove it"
        elif quote in conversions and book.accounts:
            yield f"{field}.id", f"{wrong}; a real account converts nothing, so use a book with `currency: {quote}`"
        elif conversions.get(quote) == ():
            pairs = f"{quote}/{book.currency} or {book.currency}/{quote}"
            yield f"{field}.id", f"{wrong}; add the pair {pairs} to `instruments`, with `traded: false`"
    if not any(instrument.traded for instrument in book.instruments):
        yield "instruments", "none is traded; remove `traded: false` from one"


def _margin_contradictions(instrument: Instrument) -> Iterator[tuple[str, str]]:
    if instrument.kind == "spot":
        return
    settled_in = instrument.id.partition("@")[0].partition(":")[2].partition("-")[0]
    if implied_by(instrument.id) and settled_in != quote_of(instrument.id):
        yield (
            "id",
            f"{instrument.id} settles in {settled_in}; use a linear contract, which settles in its quote currency",
        )
    if instrument.maintenance_margin_pct >= 100 / instrument.leverage:
        yield (
            "leverage",
            (
                "leaves no more margin than maintenance_margin_pct, so a position would be liquidated at"
                " once; lower the leverage"
            ),
        )


def _date_contradictions(instrument: Instrument, book: Book) -> Iterator[tuple[str, str]]:
    if instrument.member and not times_of(instrument.member):
        yield "member", "must be spans of dates in order, such as [1998-01-12/2008-09-17, 2015-01-02/]"
    if instrument.member and book.execution.route:
        yield "member", "a routed symbol cannot join or leave by date; remove it, or `execution.route`"
    for date in instrument.tick_size_before:
        if not re.fullmatch(r"\d{4}-\d\d-\d\d", date) or unix_time(date) is None:
            yield "tick_size_before", f"{date} is not a date such as 2001-01-29"
    if instrument.kind != "future":
        return
    if instrument.expiry and not instrument.expires_at:
        yield "expiry", f"{instrument.expiry} is not a time such as 2024-03-15T13:30:00Z"
    elif not instrument.expiry and (instrument.roll_to or (book.accounts and instrument.traded)):
        which = "that rolls" if instrument.roll_to else "in a real account"
        yield "expiry", f"a future {which} needs the time at which it stops trading, such as 2024-03-15T13:30:00Z"
    elif instrument.roll_to and not any(
        other.id == instrument.roll_to and other.closes_at > instrument.closes_at for other in book.instruments
    ):
        yield "roll_to", f"{instrument.roll_to} is not a later future of this book; add it to `instruments`"


def unknown_voters(book: Book) -> Iterator[tuple[str, str]]:
    """Yield each setting that asks a model which the book does not define, and what is wrong."""
    known = ", ".join(sorted(book.models)) or "none"
    askers = [("analysts.models", name) for name in book.analysts.models]
    askers += [("analysts.screen", book.analysts.screen)] if book.analysts.screen else []
    askers += [(f"rollout.candidates[{i}].model", each.model) for i, each in enumerate(book.rollout.candidates)]
    for field, name in askers:
        if name not in book.models:
            yield field, f"model {name!r} is not in `models`, which contains {known}"


def _voting_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    asked = book.analysts.models
    if book.analysts.when == "entry" and (book.strategy.rule == "none" or book.has_portfolio):
        yield "analysts.when", "`entry` needs a rule that is long, short or flat; set strategy.rule, or remove this"
    if len(set(asked)) < len(asked):
        yield "analysts.models", "a model is listed twice; remove the duplicate"
    if asked and book.consensus.agree > len(asked):
        yield (
            "consensus.agree",
            (
                f"{book.consensus.agree} models must agree, but only {len(asked)} vote; lower it, or add"
                " voters to `analysts.models`"
            ),
        )
    if book.consensus.fallback and book.consensus.fallback not in asked:
        yield "consensus.fallback", f"model {book.consensus.fallback!r} is not in `analysts.models`"
    if book.consensus.second_round and not book.second_round_voters(asked):
        yield (
            "consensus.second_round",
            (
                "no model can be shown another voter's reasons, since built-in voters read none and a model"
                " without news may not see those of a voter with news; add a language model, or turn this off"
            ),
        )
    yield from _screen_contradictions(book)
    yield from _rollout_contradictions(book)
    yield from _model_contradictions(book)
    yield from _file_contradictions(book)
    for wrong in book.analysts.prompt.wrong() if book.analysts.prompt else ():
        yield "analysts.prompt", wrong
    if not asked and book.strategy.mode != "advisory":
        yield "strategy.mode", f"{book.strategy.mode} needs models to ask; name some, or use advisory"


def _screen_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    settings = book.analysts
    screen = book.analysts.screen
    if not screen:
        return
    if not set(settings.models) - {screen}:
        yield "analysts.screen", "no other model votes; name one in `analysts.models`"
    if screen in settings.models and book.consensus.agree == 1:
        yield (
            "analysts.screen",
            f"{screen!r} would decide alone; remove it from analysts.models, or set consensus.agree to 2",
        )
    if settings.screen_deadline_s >= settings.deadline_s:
        yield "analysts.screen_deadline_s", "must be shorter than deadline_s, which includes it"


def _rollout_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    taken = [*book.analysts.models, book.analysts.screen]
    for i, each in enumerate(book.rollout.candidates):
        field = f"rollout.candidates[{i}]"
        name = each.model
        replaced = each.replaces
        if name in taken:
            yield f"{field}.model", f"{name!r} is asked already; list it once, as a voter or as a candidate"
        elif book.models[name].costs_money and name not in book.budget.models:
            yield f"budget.models.{name}", "is required, or the candidate could spend what the voters need"
        if replaced not in book.analysts.models:
            yield f"{field}.replaces", f"model {replaced!r} is not in `analysts.models`"
        if replaced in (book.analysts.screen, book.consensus.fallback):
            yield f"{field}.replaces", f"{replaced!r} is the screen or the fallback; choose another voter"
        taken.append(name)


def _file_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    for name, model in book.models.items():
        for field, kinds, example in (("code", ("python", "agent"), "voter.py"), ("weights", ("local",), "model.gguf")):
            if model.kind in kinds and getattr(model, field) is None:
                yield f"models.{name}.{field}", f"is required: the path of a file, such as {example}"
            if model.kind not in kinds and getattr(model, field) is not None:
                yield f"models.{name}.{field}", f"applies only to a model of kind {' or '.join(kinds)}"


def _request_contradictions(name: str, model: ModelSettings) -> Iterator[tuple[str, str]]:
    for field in reserved_fields(model.extra_body):
        yield f"models.{name}.extra_body", f"{field!r} is set by Quorum or has a setting of its own; remove it"


def _step_contradictions(book: Book, name: str, model: ModelSettings) -> Iterator[tuple[str, str]]:
    if model.tool_names and book.analysts.mask and name in book.asked:
        yield f"models.{name}.tools", "tools show names, dates and prices; set this to [], or turn analysts.mask off"
    if model.tools and model.batch:
        yield f"models.{name}.batch", "a model with tools cannot answer in a batch; turn it off"
    for used in model.uses:
        if used not in book.models or not book.models[used].is_hosted:
            yield f"models.{name}.uses", f"{used!r} is not a hosted model in `models`"
        elif used in book.budget.models and name not in book.budget.models:
            yield f"budget.models.{name}", f"is required, because the caps of {used!r} do not cover an agent's calls"


def _input_contradictions(book: Book, name: str, model: ModelSettings) -> Iterator[tuple[str, str]]:
    for wrong in model.prompt.wrong() if model.prompt else ():
        yield f"models.{name}.prompt", wrong
    for tool in model.tools or ():
        if not is_given(tool, model.inputs):
            yield f"models.{name}.tools", f"{tool} needs the input {input_of(tool)}; add that, or remove the tool"
    if "news" not in model.inputs and searches_web(book, name):
        yield f"models.{name}.inputs", "a web search reads outside texts; add news, or turn the search off"
    shown = {input_of(each) for each in (*(slot.name for slot in book.slots), *model.tool_names)}
    if name in book.asked and model.inputs != INPUTS and shown.isdisjoint(model.inputs):
        yield f"models.{name}.inputs", "the prompt shows none of these; add their slots to analysts.prompt"
    if model.cutoff and not (re.fullmatch(r"\d{4}-\d\d-\d\d", model.cutoff) and unix_time(model.cutoff)):
        yield f"models.{name}.cutoff", "must be a date such as 2025-01-31"


def _model_contradictions(book: Book) -> Iterator[tuple[str, str]]:
    if VOTE_NAME in book.models:
        yield f"models.{VOTE_NAME}", "is reserved for the combined vote; give the model another name"
    for name, model in book.models.items():
        if model.is_hosted and not model.model_id:
            yield f"models.{name}.model_id", f"is required: the name of the model at {model.kind}"
        if model.guardrail and model.kind != "bedrock":
            yield f"models.{name}.guardrail", "only Bedrock has guardrails; remove this setting"
        if bool(model.guardrail) != bool(model.guardrail_version):
            yield f"models.{name}.guardrail_version", "a guardrail needs an id and a version"
        if model.batch and model.kind not in ("openai", "anthropic"):
            yield f"models.{name}.batch", "applies only to a model of kind openai or anthropic"
        if model.batch and name in book.asked and book.questions_depend_on_trades:
            yield f"models.{name}.batch", "this book's questions depend on the answers before them; turn it off"
        yield from _request_contradictions(name, model)
        yield from _step_contradictions(book, name, model)
        yield from _input_contradictions(book, name, model)
    for name in book.budget.models:
        if name not in book.models:
            yield f"budget.models.{name}", "no such model is in `models`; correct the name or remove it"


def _unknown_market(book: Book) -> Iterator[tuple[str, str]]:
    if book.analysts.market and all(each.id != book.analysts.market for each in book.instruments):
        yield "analysts.market", "is not the id of an instrument; list it under `instruments`, with `traded: false`"
