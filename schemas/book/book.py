"""A book: one account with its own capital, instruments, models and limits. These types describe a BOOK.yaml.

Every number that influences a decision is set here, so two runs on the same data differ only if their books do. The
type of a setting defines its bounds (`schemas.book.settings`).
"""

from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from typing import Annotated, Any, Literal

import msgspec
from msgspec import Meta

from quorum.schemas.base import venue_of
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.bar_defaults import defaults_for
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.book.code import Code, code_in
from quorum.schemas.book.execution import ExecutionSettings
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.book.features import FeatureSettings
from quorum.schemas.book.holdings import Holdings
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.book.instrument import Instrument as Instrument  # noqa: PLC0414 # part of a book
from quorum.schemas.book.lessons import LessonSettings, RagSettings
from quorum.schemas.book.origins import ORIGINS, Origin, Origins, traced
from quorum.schemas.book.replay import ReplaySettings
from quorum.schemas.book.risk import ENTRY_S, RiskSettings
from quorum.schemas.book.rollout import RolloutSettings
from quorum.schemas.book.settings import (
    MANY,
    Capital,
    MarkMinutes,
    Section,
    bounded,
)
from quorum.schemas.book.strategy import StrategySettings
from quorum.schemas.book.texts import DocumentSettings, TextSettings
from quorum.schemas.book.venue import VenueSettings
from quorum.schemas.book.voters import SEARCHES_LIMIT, BudgetSettings
from quorum.schemas.book.voters import ModelSettings as ModelSettings  # noqa: PLC0414 # part of a book
from quorum.schemas.book.voting import AnalystSettings, ConsensusSettings
from quorum.schemas.currencies import ConversionStep, conversion, money_of, pair_of
from quorum.schemas.errors import BookError
from quorum.schemas.fields import BOOK_NAME, MAX_INSTRUMENTS
from quorum.schemas.migrations.books import as_it_ran, with_stored_origins
from quorum.schemas.prompts import Prompt, Slot, slots_of

Source = Literal["alpaca", "finnhub", "gdelt", "yahoo", "edgar", "earnings", "sector"]


class Book(Section, frozen=True, kw_only=True):
    """A book is one trading setup: its capital, instruments, strategy, voters and limits."""

    name: Annotated[
        str, Meta(pattern=f"^{BOOK_NAME.pattern}$", description="up to 63 lowercase letters, digits and inner hyphens")
    ]
    """Name of the book: lower-case letters, digits and hyphens."""
    instruments: Annotated[tuple[Instrument, ...], Meta(min_length=1, max_length=MAX_INSTRUMENTS), MANY]
    """The instruments to trade. Give a list, or the path of a YAML file with that list, relative to the book."""
    calendars: dict[str, TradingHours] = {}
    """Trading calendars by name, which an instrument refers to in its setting `calendar`. Known exchanges such as
    `XNYS` need no entry. Dates that you list under such a name, for example an extra holiday, are added to the built-in
    calendar."""
    archive: str = ""
    """Where backtests read market data and texts. Give a folder relative to the book's file, or
    `s3://BUCKET/PREFIX`."""
    follow: tuple[Source, ...] = ()
    """Sources that a live book and `quorum ask` poll for each traded instrument that they cover. `alpaca`, `finnhub`,
    `gdelt` and `yahoo` supply news, and `edgar` SEC filings and financial statements. From Yahoo, `earnings` supplies
    the date of the next results with their consensus, and `sector` a company's sector."""
    currency: str = "USD"
    """The book's accounting currency. Starting cash, equity, profit and limits are stated in it, and amounts in other
    currencies are converted into it."""
    cash: Capital = Decimal(100000)
    """Starting cash, in the book's currency."""
    foreign_cash: Literal["exchange", "borrow"] = "exchange"
    """How the book pays for an instrument that is priced in another currency. `exchange` converts cash for the purchase
    and converts the proceeds back, so the whole position carries currency risk. `borrow` borrows the foreign currency,
    so only the profit or loss carries currency risk, and it stays in that currency."""
    periods_per_year: Literal[252, 365] = 365
    """Trading days per year, used to annualize metrics."""
    mark_every_min: MarkMinutes = 60
    """Interval between the points of the equity curve, in minutes."""
    replay: ReplaySettings = ReplaySettings()
    features: FeatureSettings = FeatureSettings()
    text: TextSettings = TextSettings()
    documents: DocumentSettings | None = None
    """The library of documents from which passages are shown to models. With null, models see no documents."""
    analysts: AnalystSettings = AnalystSettings()
    consensus: ConsensusSettings = ConsensusSettings()
    rollout: RolloutSettings = RolloutSettings()
    strategy: StrategySettings = StrategySettings()
    exits: ExitSettings = ExitSettings()
    risk: RiskSettings = RiskSettings()
    breakers: BreakerSettings = BreakerSettings()
    rag: RagSettings | None = None
    """A filter that rejects an entry if similar past trades lost. Null turns it off, and `{}` turns it on with its
    defaults."""
    lessons: LessonSettings = LessonSettings()
    execution: ExecutionSettings = ExecutionSettings()
    venue: VenueSettings = VenueSettings()
    models: dict[str, ModelSettings] = {}
    """Definitions of the voters, each under a name of your choice. A voter takes part in the vote only if
    `analysts.models` lists it."""
    budget: BudgetSettings = BudgetSettings()
    on_unrecorded: Literal["ask", "fallback", "hold", "fail"] = "ask"
    """What a backtest does when a model has no recorded answer to a question. `ask` calls the model, within the budget.
    `fallback` asks only the offline voters. `hold` treats the question as unanswered. `fail` stops the backtest with an
    error."""
    operators: dict[Annotated[str, Meta(min_length=1, max_length=64)], str] = {}
    """Public keys (`ssh-ed25519 ...`) of the people who may send commands to the running book, by name. `quorum ops
    key` prints yours. If empty, the book accepts commands from anyone who can write to the topic `control`."""
    accounts: dict[str, AccountSettings] = {}
    """Accounts at exchanges or brokers, by venue. The venue is the part of an instrument's id after the `@`. If empty,
    the book trades on paper."""
    holdings: Holdings = Holdings()
    continues: str = ""
    """A folder of `quorum ask`, relative to the book's file. At its first live start, the book's league begins with the
    record of that folder, and of the books that have continued it before. A backtest ignores it."""
    origins: Origins = Origins()

    def origin_of(self, path: str) -> Origin:
        """Return where the value of a setting such as `risk.order_pct` came from: `user`, `data` or `default`."""
        return self.origins.of(path)

    def is_stated(self, path: str) -> bool:
        """Return whether the user has chosen the value of a setting, even if that is its default."""
        return self.origin_of(path) == "user"

    @property
    def has_real_money(self) -> bool:
        """Whether the book has an account that is not at a testnet, whoever executes its orders."""
        return any(not account.testnet for account in self.accounts.values())

    @property
    def follows_texts(self) -> bool:
        """Whether the book follows a source of news or filings. `earnings` and `sector` supply only figures."""
        return any(source not in ("earnings", "sector") for source in self.follow)

    @property
    def has_derivatives(self) -> bool:
        """Whether the book trades a perpetual or a future."""
        return any(instrument.kind != "spot" for instrument in self.instruments)

    @property
    def sets_stop(self) -> bool:
        """Whether the settings give every entry a stop-loss, whatever the rule and the vote say."""
        return bool(self.exits.stop_pct or self.strategy.stop_atr)

    @property
    def has_portfolio(self) -> bool:
        """Whether the book trades towards portfolio weights, from a `@portfolio` function or from the models' vote."""
        return self.strategy.rule.has_portfolio if isinstance(self.strategy.rule, Code) else self.votes_on_weights

    @property
    def waits_for_votes(self) -> bool:
        """Whether an entry waits for the vote on its own bar.

        It does if the voters are asked for that entry, or if their deadline is at most a tenth of the bar length. It
        does not if they vote on portfolio weights.
        """
        is_quick = 10 * self.analysts.deadline_s <= self.features.bar_s
        is_worth_it = is_quick or self.analysts.when == "entry"
        return bool(self.analysts.models) and is_worth_it and not self.votes_on_weights

    @property
    def votes_on_weights(self) -> bool:
        """Whether the voters are asked about the portfolio as a whole."""
        return self.strategy.rule == "portfolio_vote"

    @property
    def has_members(self) -> bool:
        """Whether instruments join or leave the book's universe by date."""
        return any(instrument.member for instrument in self.instruments)

    @property
    def conversions(self) -> dict[str, tuple[ConversionStep, ...]]:
        """For each foreign currency of the instruments, the one or two currency pairs that convert it to the book's.

        The tuple is empty if the book lists no such pairs. A pair that is listed only for its prices is preferred to
        one that is traded. Futures are never used, because they expire.
        """
        home = money_of(self.currency)
        foreign = sorted({each.quoted_in for each in self.instruments} - {"", home})
        ranked = sorted(enumerate(self.instruments), key=lambda each: each[1].traded) if foreign else ()
        pairs = {k: pair_of(each.id) for k, each in ranked if each.kind != "future"}
        return {currency: conversion(currency, home, pairs) for currency in foreign}

    @property
    def keeps_trades(self) -> bool:
        """Whether the book remembers its closed trades, for Kelly sizing or the filters `rag` and `lessons`."""
        return self.risk.sizing == "kelly" or self.rag is not None or self.lessons.is_on

    @property
    def questions_depend_on_trades(self) -> bool:
        """Whether the questions to the models depend on the book's earlier trades or votes.

        That is so if prompts show the account, past votes or similar trades, or if a position or a lack of similar
        trades can skip a question. The questions then cannot be listed without running the book.
        """
        recalls = bool(self.rag and self.rag.show_to_models) or self.spares_questions
        return recalls or self.analysts.when == "entry" or self.shows("account") or self.shows("votes")

    @property
    def spares_questions(self) -> bool:
        """Whether the book skips asking the models about an entry that has too few similar past trades.

        This never applies in advisory mode, where the models can only veto, or to votes on portfolio weights.
        """
        needs_vote = self.strategy.mode != "advisory" and not self.votes_on_weights
        return bool(self.rag and self.rag.holds_unfamiliar) and needs_vote

    @property
    def questions_follow_rule(self) -> bool:
        """Whether questions show the current side (long, short or flat) of the rule's own target.

        That side depends on trading, because a stop or a rejected entry can change it.
        """
        return self.shows("rule") and self.strategy.is_hosted and not self.strategy.follows_book_averages

    @property
    def prompts(self) -> tuple[Prompt | None, ...]:
        """The shared prompt, which is None if it is the default, and then the asked models' own."""
        return self.analysts.prompt, *filter(None, map(self.own_prompt, self.asked))

    def own_prompt(self, name: str) -> Prompt | None:
        """Return a model's own prompt, if any. One without a question has the shared one's, so the data is the same."""
        own = self.models[name].prompt if name in self.models else None
        shared = self.analysts.prompt
        return own.with_question_of(shared) if own and shared else own

    @property
    def slots(self) -> tuple[Slot, ...]:
        """The prompt placeholders, such as `{{candles}}`, for which this book's questions carry data.

        Empty if the book has no prompt of its own and asks only built-in voters.
        """
        prompt = self.analysts.prompt
        if not any(prompt or name not in self.models or self.models[name].is_outside for name in self.asked):
            return ()
        has_side = self.strategy.rule != "none" and not self.has_portfolio
        texts = [each.text if each else "" for each in self.prompts]
        slots = [slot for text in texts for slot in slots_of(text) if slot.name != "rule" or has_side]
        if any("account" in model.tool_names for name, model in self.models.items() if name in self.asked):
            slots.append(Slot("account", ""))  # the tool returns this part, so the question's hash covers what it read
        return tuple(dict.fromkeys(slots))

    @property
    def retrieves(self) -> bool:
        """Whether the book searches its document library for passages to quote in each question to the models."""
        return bool(self.documents and self.documents.passages) and self.shows("documents")

    def shows(self, name: str) -> bool:
        """Return whether the book's questions carry data for the prompt placeholder `name`, such as `account`."""
        return any(slot.name == name for slot in self.slots)

    def equal_share_pct(self, now: int) -> float:
        """Return the equal weight per symbol, in percent, among the symbols that may be entered at `now`, in ns.

        Four symbols give 25. A symbol that is routed across venues counts once, as does a chain of futures. Only the
        universe's current members count, and no more of them than `risk.max_positions`.
        """
        leads = {
            listings[0]
            for each, listings in zip(self.instruments, self.listings, strict=True)
            if each.traded and each.is_member(now) and (not each.expiry or self.is_current(each, now))
        }
        symbols = max(len(leads), 1)
        return 100 / min(symbols, self.risk.max_positions or symbols)

    def basket_s(self, venue: str) -> int:
        """Return the seconds to allow for sending an entry and its stop in every traded instrument of one venue."""
        return ENTRY_S * [venue_of(each.id) for each in self.instruments if each.traded].count(venue)

    def is_current(self, future: Instrument, now: int) -> bool:
        """Return whether a future is the contract to trade at `now`, in ns.

        That period starts when the book leaves the contracts that roll into it, and ends at its own `closes_at`.
        """
        return (
            all(each.closes_at <= now for each in self.instruments if each.roll_to == future.id)
            and now < future.closes_at
        )

    @property
    def asked(self) -> tuple[str, ...]:
        """Names of all models that the book asks: the screening model, if any, the voters, and the models on trial."""
        names = self.analysts.screen, *self.analysts.models, *(each.model for each in self.rollout.candidates)
        return tuple(dict.fromkeys(filter(None, names)))

    def second_round_voters(self, speakers: Sequence[str]) -> tuple[str, ...]:
        """Return the voters among `speakers` that can take part in a second round of voting.

        Such a voter reads the prompt and may see at least one other voter's reasoning. A voter without access to texts
        may see only the reasoning of other such voters.
        """
        voters = {name: self.models[name] for name in speakers}
        without_texts = [name for name, each in voters.items() if not each.reads_texts]
        heard = {name: speakers if each.reads_texts else without_texts for name, each in voters.items()}
        return tuple([name for name, each in voters.items() if each.reads_prompt and len(heard[name]) > 1])

    @property
    def asks_outside(self) -> bool:
        """Whether the book asks any model whose answers must be recorded for replay, such as a hosted or Python one."""
        return any(self.models[name].is_outside for name in self.asked)

    @property
    def has_tools(self) -> bool:
        """Whether the book asks a voter that has tools."""
        return any(model.tool_names for name, model in self.models.items() if name in self.asked)

    @property
    def listings(self) -> tuple[tuple[int, ...], ...]:
        """For each instrument, the indices of all listings of its symbol among which orders are routed.

        Each tuple includes the instrument's own index, and nothing else if routing is off.
        """
        symbols = [each.id.partition("@")[0] if self.execution.route else each.id for each in self.instruments]
        found: dict[str, tuple[int, ...]] = {}
        for k, symbol in enumerate(symbols):
            found[symbol] = (*found.get(symbol, ()), k)
        return tuple(found[symbol] for symbol in symbols)

    @property
    def code(self) -> tuple[Code, ...]:
        """Every Python file that the book contains, each once."""
        return tuple(dict.fromkeys(code_in(self)))

    @property
    def hosted_code(self) -> list[Code]:
        """The user's Python files that the strategy worker runs: the strategy and the risk checks, but no voters."""
        return [code for code in (self.strategy.code, self.risk.code) if code]


def spending_limits(book: Book) -> dict[str, Decimal]:
    """Return the limits on the sum of a book's paid calls, in USD by their paths."""
    limits = book.budget.limits_on_sums("budget")
    for name, caps in book.budget.models.items():
        limits |= caps.limits_on_sums(f"budget.models.{name}")
    if book.documents:
        limits[SEARCHES_LIMIT] = book.documents.per_day_usd
    return limits


def decode_book(data: bytes, migrate: Callable[[bytes], bytes] = as_it_ran) -> Book:
    """Decode the JSON of a stored book. Raises msgspec.DecodeError, also if a setting is out of bounds."""
    lifted = migrate(data)
    book = bounded(msgspec.json.decode(lifted, type=Book))
    if book.origins.stated is not None:
        return book
    return with_traced_origins(book, with_stored_origins(msgspec.json.decode(lifted)))


def with_traced_origins(book: Book, written: Mapping[str, Any], filled: Mapping[str, Any] | None = None) -> Book:
    """Return a book with the origins of its values. `filled` is `written` with what Quorum has derived from it."""
    given = msgspec.convert(written.get(ORIGINS, {}), Origins)
    origins = traced(book, given, written, filled or written, defaults_for(book.features.bar_s))
    return msgspec.structs.replace(book, origins=origins)


def book_of(settings: str, migrate: Callable[[bytes], bytes] = as_it_ran) -> Book:
    """Return the book that the settings in a log describe. Raises BookError if this version cannot read them.

    Contradictions are not looked for again: `parse.check_book` did that when the settings were journaled, and a newer
    check must not stop a running book.
    """
    try:
        return decode_book(settings.encode(), migrate)
    except (msgspec.DecodeError, RecursionError) as error:
        raise BookError(f"the book's settings cannot be read by this version: {error}") from None


def with_past_instruments(versions: Sequence[Book]) -> Book:
    """Return the last version of a book's settings, with every instrument that any of them has had."""
    instruments = {each.id: each for version in versions for each in version.instruments}
    return msgspec.structs.replace(versions[-1], instruments=tuple(instruments.values()))


def settings_of(book: Book) -> str:
    """Return a book's settings as events contain them: JSON with every default written out."""
    return msgspec.json.encode(book).decode()
