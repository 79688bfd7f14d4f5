"""A book: one account with its own capital, instruments, models and limits. These types describe a BOOK.yaml.

Every number that influences a decision is set here, so two runs on the same data differ only if their books do. The
type of a setting defines its bounds (`schemas.book.settings`).
"""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from quorum.schemas.base import venue_of
from quorum.schemas.book.account import Account
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.book.code import Code, code_in
from quorum.schemas.book.costs import Fees, Interest
from quorum.schemas.book.execution import ExecutionSettings
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.book.instrument import Instrument as Instrument  # noqa: PLC0414 # part of a book
from quorum.schemas.book.lessons import LessonSettings, RagSettings
from quorum.schemas.book.risk import ENTRY_S, RiskSettings
from quorum.schemas.book.rollout import RolloutSettings
from quorum.schemas.book.settings import (
    MANY,
    Amount,
    AverageRanges,
    Capital,
    Costs,
    Count,
    Delay,
    HalfLife,
    Hours,
    Likeness,
    MarkMinutes,
    Minutes,
    MinutesOrNone,
    Names,
    Percent,
    PercentOfAll,
    Seconds,
    Section,
    Share,
    Weight,
    bounded,
    within,
)
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.book.voters import ModelSettings as ModelSettings  # noqa: PLC0414 # part of a book
from quorum.schemas.currencies import Leg, conversion, money_of, pair_of
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import Mode
from quorum.schemas.fields import BOOK_NAME, MAX_INSTRUMENTS
from quorum.schemas.prompts import Prompt, Slot, slots_of

Source = Literal["alpaca", "finnhub", "gdelt", "edgar"]
_ProperName = Annotated[
    str, Meta(pattern=r"^\w[\w &.'/-]{0,63}$(?!\n)", description="a plain name of up to 64 characters")
]
_Date = Annotated[str, Meta(pattern=r"^(\d{4}-\d\d-\d\d)?$(?!\n)", description="a date such as 2025-03-01")]
_FolderBelow = Annotated[
    str, Meta(pattern=r"^(\w[\w.-]*(/\w[\w.-]*)*)?$(?!\n)", description="a folder below the book's, like cassettes/my")
]


class FeatureSettings(Section, frozen=True, kw_only=True):
    """Bar length and indicator periods."""

    bar_s: Seconds = 60
    """Length of a bar, in seconds. Bars of this length are built from trades if the feed has none."""
    ema_fast: Count = 20
    """Period of the fast moving average, in bars. The rule `ema_cross` is long while it is above the slow one."""
    ema_slow: Count = 50
    """Period of the slow moving average, in bars. Votes and `ema_cross` start after this many bars."""
    rsi: Count = 14
    """Period of the relative strength index, in bars."""
    atr: Count = 14
    """Period of the average true range (ATR), in bars. Stops and targets are measured in ATRs."""
    volatility_decay: Share = 0.94
    """Decay factor per bar of the exponentially weighted variance of returns."""


class TextSettings(Section, frozen=True, kw_only=True):
    """Which texts the book uses, and which of them models may see."""

    keys: Names = ()
    """Keys of the texts to use, such as `BTC`; empty uses all. A text whose key is no instrument is shown, with its
    key, in the questions about every instrument."""
    sources: Names = ()
    """Allowed authors and publishers; empty allows all."""
    max_age_s: Seconds = 3600
    """Maximum age of a text when it is first observed, in seconds. Older texts are dropped as stale."""
    window_min: Minutes = 60
    """How long a text is repeated in questions, in minutes of trading. It reaches the next question even after that."""
    max_texts: Annotated[int, within(0, 64)] = 8
    """Maximum number of stories in a question. The most relevant are shown, and the other texts are counted."""
    max_chars: Annotated[int, within(40, 4_000)] = 400
    """Maximum length of each text in a question, in characters."""
    crash_move_pct: Percent | None = 2.0
    """Move in the last day or two, in percent, that confirms a claim that an instrument's price crashes or surges. A
    claim that states its size needs half of that size instead. Null checks no prices."""
    dedupe_hours: Hours = 24
    """How long repeats of a text are dropped, in hours."""
    source_weights: Annotated[
        dict[Annotated[str, Meta(pattern="^[^A-Z]+$", description="in lower case")], Weight], MANY
    ] = {}
    """Weight of a source in a question's mean sentiment, by author or publisher in lower case. Unlisted sources have
    weight 1."""
    half_life_min: HalfLife | None = None
    """Age, in minutes, at which a text has half the weight of a new one in the mean sentiment. With null, age does not
    matter."""
    similar_pct: Likeness = 0
    """Similarity, in percent, from which a text is a duplicate of a recent one. 75 is a good value; with 0, only texts
    with the same words are."""
    corroborate_min: MinutesOrNone | None = None
    """How long a claim (hack, ban, approval ...) waits for a second source from `sources`, in minutes. 0 or null
    requires none. This check holds much real news."""
    review_min: MinutesOrNone | None = None
    """How long a flagged text waits for a person, in minutes. 0 drops it. Null is `window_min`."""
    meaning_pct: Likeness = 0
    """Similarity in meaning, in percent, from which two headlines tell the same story. They must also have the same
    stance, names and numbers, and then count as a duplicate or as a second source. 60 is a good value; 0 compares only
    spelling."""

    @property
    def review_wait_min(self) -> int:
        """How long a flagged text waits for a person."""
        return self.window_min if self.review_min is None else self.review_min


class DocumentSettings(Section, frozen=True, kw_only=True):
    """Filings, reports and playbooks from which questions quote."""

    library: Annotated[str, Meta(min_length=1, max_length=4096)]
    """The file that `quorum import documents` wrote, relative to the book's file."""
    passages: Annotated[int, within(0, 20)] = 3
    """Number of passages per instrument in a question."""
    per_day_usd: Amount = Decimal("0.1")
    """Cap on Titan's embeddings of queries per UTC day, in USD. All that search the library count toward it."""


class AnalystSettings(Section, frozen=True, kw_only=True):
    """Which voters are asked, and when."""

    models: tuple[str, ...] = ()
    """Names of the voters to ask, from the section `models`; empty asks none."""
    every_min: Minutes = 15
    """Interval between questions about an instrument, in minutes. A market that closes is asked shortly before it
    opens instead of while it is closed, and only then if the interval is a day or more."""
    on_news: bool = True
    """Also ask as soon as a text passes the checks."""
    news_cooldown_s: Seconds = 60
    """Minimum time between questions that texts trigger, in seconds."""
    deadline_s: Seconds = 30
    """Time that voters have to answer, in seconds. Later verdicts do not count."""
    prompt: Prompt | None = None
    """Prompt that replaces the built-in one: a file relative to the book, `market`, `headlines` or `numbers`."""
    market: str = ""
    """Id of the instrument that questions show as the market. Empty is the book's SPY, VOO, IVV, VTI or BTC with the
    same calendar, or else the mean of its other instruments."""
    screen: str = ""
    """Name of a cheap model from `models` that is asked first. The others are asked unless it sees nothing to do. Empty
    asks all at once."""
    screen_confidence: Share = 0.6
    """Minimum confidence at which a HOLD from the `screen` model ends the question. An abstention always ends it."""
    screen_deadline_s: Seconds = 10
    """Time that the `screen` model has to answer, in seconds. It is part of `deadline_s`."""
    sample: Annotated[int, within(0, 1_000_000)] = 0
    """Number of the set of answers to use from a cassette. Change it to ask the same questions again."""
    mask: bool = False
    """Hide names, dates and price levels from outside models, which may remember what came next."""
    mask_names: Annotated[tuple[_ProperName, ...], Meta(max_length=100)] = ()
    """More names that `mask` removes from texts: companies, products, people."""


class ConsensusSettings(Section, frozen=True, kw_only=True):
    """How many voters must agree, and how votes are weighted."""

    agree: Count = 2
    """Number of voters that must agree; fewer give no signal."""
    fallback: str = ""
    """Name of the voter that decides alone if too few vote because others fail or are late. It never replaces an
    abstention. Empty gives no signal then."""
    second_round: bool = False
    """If the voters differ, show each the others' reasons and count its second answer. Both rounds share
    `analysts.deadline_s`."""
    min_confidence: Share = 0.0
    """Confidence below which a verdict counts as HOLD."""
    weights: Literal["equal", "accuracy"] = "equal"
    """How votes are weighted. `equal` gives every voter one vote; `accuracy` weights it by how often it was right in
    this book."""
    calibrate: bool = False
    """Replace a voter's stated confidence by how often it was right at that confidence."""
    prior_outcomes: Count = 20
    """Number of neutral outcomes that are added to a voter's measured ones. The larger it is, the more slowly the
    voter's weight changes."""
    disagreement_alert_min: Minutes | None = None
    """Minimum time between two alerts about disagreement on one instrument, in minutes. Null turns these alerts off."""
    tolerance_pct: Annotated[float, within(0.01, 100)] = 0.25
    """With `portfolio_vote`: a position this close to its weight is not resized, in percent of equity."""

    @property
    def learns(self) -> bool:
        """Return whether votes depend on measured outcomes."""
        return self.weights == "accuracy" or self.calibrate


class StrategySettings(Section, frozen=True, kw_only=True):
    """How the vote and the rule combine into a target position."""

    mode: Mode = "consensus"
    """How the vote and the rule combine. `consensus` enters when both agree, and exits when either turns. `override`
    also lets a very confident vote act alone. In `advisory`, the rule trades and the vote may veto an entry; this is
    the default of a book without voters."""
    bias_ttl_min: Minutes = 60
    """How long the result of a vote stays in force, in minutes."""
    rule: Literal["ema_cross", "none", "portfolio_vote", "external"] | Code = "ema_cross"
    """The rule: a Python file relative to the book, or a name from `quorum strategy list`. With `none`, the vote alone
    decides. With `portfolio_vote`, the voters answer with weights for all instruments. With `external`, another
    program states the targets, over HTTP or on the topic `external-targets`."""
    settings: dict[str, Annotated[float, within(-1e15, 1e15)]] = msgspec.field(default={}, name="with")
    """Values for the parameters of the rule (`buy`) and of its indicators (`strength.period`)."""
    override_confidence: Share = 0.8
    """Confidence from which a vote acts without waiting for the rule, in mode `override`."""
    hold_exits: bool = False
    """Close the position when the voters agree on HOLD."""
    stop_atr: AverageRanges | None = None
    """Distance of the stop-loss from the entry, in ATRs. A vote may set a closer one."""
    target_atr: AverageRanges | None = None
    """Distance of the take-profit from the entry, in ATRs. A vote may set a closer one."""
    limit_expiry_s: Seconds | None = None
    """Time after which an entry with a limit or a trigger lapses, in seconds, unless the rule sets `bars`. With null, a
    rule's entry stands, and a manual one rests for five bars, but at least an hour."""
    flat_before_close_min: Annotated[int, within(1, 720)] | None = None
    """How long before the end of each trading day positions are closed, in minutes. It applies to instruments with a
    `calendar`. What the strategy still wants is entered again at the next open."""

    @property
    def is_hosted(self) -> bool:
        """Whether Quorum runs the strategy."""
        return self.rule not in ("none", "portfolio_vote", "external")

    @property
    def code(self) -> Code | None:
        """The strategy file, or None if the rule is built in."""
        return None if isinstance(self.rule, str) else self.rule


class VenueSettings(Fees, frozen=True, kw_only=True):
    """Costs and behavior of the simulated exchange."""

    slippage_bps: Costs = 1.0
    """How much worse than the market price an order that takes liquidity fills, in basis points."""
    latency_ms: Delay = 100
    """Delay of an order on its way to the venue, and again of the fill on its way back, in milliseconds. A decision
    at a bar's close fills at the next open, unless it takes a tenth of the bar or a minute to arrive."""
    max_volume_pct: Annotated[float, within(0.0001, 100)] | None = None
    """Most that the book can fill, in percent of a bar's or trade's volume. Null sets no limit."""
    stop_overrun_pct: PercentOfAll | None = None
    """Where a stop fills in the bar that triggers it, in percent: 0 is the trigger price, 100 the bar's worst price.
    Null is 15 on bars of a minute, and falls with the square root of their length; with `slippage_bps` at 0 it is 0."""
    fees: Annotated[dict[str, Fees], MANY] = {}
    """Costs that differ, by the venue's name after `@` or by an instrument's id. What an entry leaves out is as at its
    venue, or as above. Risk and `execution.route` reckon with them, also with real money."""
    interest: dict[str, Interest] = {}
    """Interest on cash, by currency."""

    def at(self, instrument: str) -> Fees:
        """Return the costs of an instrument."""
        return self.fees.get(instrument) or self.fees.get(venue_of(instrument)) or self


class ReplaySettings(Section, frozen=True, kw_only=True):
    """What a backtest uses unless its command says otherwise."""

    start: _Date = msgspec.field(default="", name="from")
    """First day, in UTC. Earlier data only warms the book up. Empty begins with the archive."""
    end: _Date = msgspec.field(default="", name="to")
    """The day after the last one, in UTC. Empty ends with the archive."""
    cassette: _FolderBelow = ""
    """Folder of the models' recorded answers, below that of the book's file. `quorum replay` adds those that are
    missing, after you confirm their price."""


class Book(Section, frozen=True, kw_only=True):
    """One account's instruments, strategy, voters and limits."""

    name: Annotated[
        str, Meta(pattern=f"^{BOOK_NAME.pattern}$", description="up to 63 lowercase letters, digits and inner hyphens")
    ]
    """Name of the book: lower-case letters, digits and hyphens."""
    instruments: Annotated[tuple[Instrument, ...], Meta(min_length=1, max_length=MAX_INSTRUMENTS), MANY]
    """The instruments to trade. A book's file may instead name a YAML file that lists them, relative to itself."""
    calendars: dict[str, TradingHours] = {}
    """Trading hours under the names that instruments give as their `calendar`. Those of a known exchange are filled in;
    dates that you list under its name are added to them."""
    archive: str = ""
    """Folder of the archive, relative to the book's file, or `s3://BUCKET/PREFIX`."""
    follow: tuple[Source, ...] = ()
    """Sources that a live book polls about each instrument that it trades: news from `alpaca`, `finnhub` or `gdelt`,
    and filings and statements from `edgar`."""
    currency: str = "USD"
    """Currency of the starting cash, of equity, profit and limits. Others are converted into it."""
    cash: Capital = Decimal(100000)
    """Starting cash, in the book's currency."""
    foreign_cash: Literal["exchange", "borrow"] = "exchange"
    """How an instrument in another currency is paid for. With `exchange`, the rate acts on a holding's whole value, and
    proceeds are exchanged back. With `borrow`, it acts only on the profit, which stays in that currency."""
    periods_per_year: Literal[252, 365] = 365
    """Trading days per year, used to annualize metrics."""
    mark_every_min: MarkMinutes = 60
    """Interval between samples of the book's equity, in minutes."""
    replay: ReplaySettings = ReplaySettings()
    features: FeatureSettings = FeatureSettings()
    text: TextSettings = TextSettings()
    documents: DocumentSettings | None = None
    """The documents that models see; null shows none."""
    analysts: AnalystSettings = AnalystSettings()
    consensus: ConsensusSettings = ConsensusSettings()
    rollout: RolloutSettings = RolloutSettings()
    strategy: StrategySettings = StrategySettings()
    exits: ExitSettings = ExitSettings()
    risk: RiskSettings = RiskSettings()
    breakers: BreakerSettings = BreakerSettings()
    rag: RagSettings | None = None
    """The memory of similar trades; null turns it off, and `{}` turns it on with its defaults."""
    lessons: LessonSettings = LessonSettings()
    execution: ExecutionSettings = ExecutionSettings()
    venue: VenueSettings = VenueSettings()
    models: dict[str, ModelSettings] = {}
    """The voters, each under a name of your choice. Only those in `analysts.models` vote."""
    budget: BudgetSettings = BudgetSettings()
    on_unrecorded: Literal["ask", "fallback", "hold", "fail"] = "ask"
    """What a replay does with a question that has no recorded verdict. `ask`: ask the model, within the budget.
    `fallback`: ask only offline voters. `hold`: treat it as unanswered. `fail`: stop."""
    operators: dict[Annotated[str, Meta(min_length=1, max_length=64)], str] = {}
    """Public keys (`ssh-ed25519 ...`) of the people who may command the book, by name. If empty, anyone who can write
    to the topic `control` may."""
    accounts: dict[str, Account] = {}
    """Real accounts by venue, the part after `@` in an instrument's id. If empty, the book trades on paper."""

    @property
    def has_real_money(self) -> bool:
        """Whether the book has an account that is not at a testnet, whoever executes its orders."""
        return any(not account.testnet for account in self.accounts.values())

    @property
    def has_derivatives(self) -> bool:
        """Whether the book trades a perpetual or a future."""
        return any(instrument.kind != "spot" for instrument in self.instruments)

    @property
    def has_portfolio(self) -> bool:
        """Whether the book's strategy states weights: a `@portfolio`, or a vote on them."""
        return self.strategy.rule.has_portfolio if isinstance(self.strategy.rule, Code) else self.votes_on_weights

    @property
    def waits_for_votes(self) -> bool:
        """Whether entries wait for the vote on their bar, because that takes at most a tenth of a bar."""
        is_quick = 10 * self.analysts.deadline_s <= self.features.bar_s
        return bool(self.analysts.models) and is_quick and not self.votes_on_weights

    @property
    def votes_on_weights(self) -> bool:
        """Whether the voters are asked about the portfolio as a whole."""
        return self.strategy.rule == "portfolio_vote"

    @property
    def has_members(self) -> bool:
        """Whether instruments join or leave the book's universe by date."""
        return any(instrument.member for instrument in self.instruments)

    @property
    def conversions(self) -> dict[str, tuple[Leg, ...]]:
        """The pairs that convert each foreign currency of the instruments; none if the book lacks them.

        A pair that is listed only for its prices comes first. A future gives no rate, because it expires.
        """
        home = money_of(self.currency)
        foreign = sorted({each.quoted_in for each in self.instruments} - {"", home})
        ranked = sorted(enumerate(self.instruments), key=lambda each: each[1].traded) if foreign else ()
        pairs = {k: pair_of(each.id) for k, each in ranked if each.kind != "future"}
        return {currency: conversion(currency, home, pairs) for currency in foreign}

    @property
    def keeps_trades(self) -> bool:
        """Whether a decision depends on the book's closed trades."""
        return self.risk.sizing == "kelly" or self.rag is not None or self.lessons.is_on

    @property
    def questions_depend_on_trades(self) -> bool:
        """Whether a question depends on earlier answers, limits and fills, so that it cannot be found in advance."""
        recalls = bool(self.rag and self.rag.show_to_models) or self.spares_questions
        return recalls or self.shows("account") or self.shows("votes")

    @property
    def spares_questions(self) -> bool:
        """Whether no model is asked about an entry that has too few similar trades. A veto is always asked for."""
        needs_vote = self.strategy.mode != "advisory" and not self.votes_on_weights
        return bool(self.rag and self.rag.holds_unfamiliar) and needs_vote

    @property
    def questions_follow_rule(self) -> bool:
        """Whether questions show the side of a strategy file, which a stop or a refusal can change."""
        return self.shows("rule") and self.strategy.code is not None

    @property
    def slots(self) -> tuple[Slot, ...]:
        """The slots that questions have parts for. Without a prompt of its own, none if only built-in voters vote."""
        prompt = self.analysts.prompt
        if not any(prompt or name not in self.models or self.models[name].is_outside for name in self.asked):
            return ()
        has_side = self.strategy.rule != "none" and not self.has_portfolio
        slots = [slot for slot in slots_of(prompt.text if prompt else "") if slot.name != "rule" or has_side]
        if any("account" in model.tool_names for name, model in self.models.items() if name in self.asked):
            slots.append(Slot("account", ""))  # the tool returns this part, so the question's hash covers what it read
        return tuple(dict.fromkeys(slots))

    @property
    def retrieves(self) -> bool:
        """Whether questions wait for passages from documents."""
        return bool(self.documents and self.documents.passages) and self.shows("documents")

    def shows(self, name: str) -> bool:
        """Return whether questions have a slot of this name."""
        return any(slot.name == name for slot in self.slots)

    def equal_share_pct(self, now: int) -> float:
        """Return 100 divided by the number of symbols that the book may enter at a time, in ns.

        A routed symbol counts once, and so does a chain of futures. A universe counts only its present members.
        """
        leads = {
            listings[0]
            for each, listings in zip(self.instruments, self.listings, strict=True)
            if each.traded and each.is_member(now) and (not each.expiry or self.is_current(each, now))
        }
        return 100 / max(len(leads), 1)

    def basket_s(self, venue: str) -> int:
        """Return how many seconds an executor takes to enter all of a venue's instruments at once."""
        return ENTRY_S * [venue_of(each.id) for each in self.instruments if each.traded].count(venue)

    def is_current(self, future: Instrument, now: int) -> bool:
        """Return whether a future may be entered at `now`: after those that roll into it, and before it is closed."""
        return (
            all(each.closes_at <= now for each in self.instruments if each.roll_to == future.id)
            and now < future.closes_at
        )

    @property
    def asked(self) -> tuple[str, ...]:
        """Names of the models to ask, the screen first and the candidates last."""
        names = self.analysts.screen, *self.analysts.models, *(each.model for each in self.rollout.candidates)
        return tuple(dict.fromkeys(filter(None, names)))

    def hearers(self, speakers: Sequence[str]) -> tuple[str, ...]:
        """Return those of some voters that can read reasons, and may hear those of another in a second round."""
        voters = {name: self.models[name] for name in speakers}
        without_texts = [name for name, each in voters.items() if not each.reads_texts]
        heard = {name: speakers if each.reads_texts else without_texts for name, each in voters.items()}
        return tuple([name for name, each in voters.items() if each.reads_prompt and len(heard[name]) > 1])

    @property
    def asks_outside(self) -> bool:
        """Whether the book asks a hosted, local or Python model."""
        return any(self.models[name].is_outside for name in self.asked)

    @property
    def has_tools(self) -> bool:
        """Whether the book asks a voter that has tools."""
        return any(model.tool_names for name, model in self.models.items() if name in self.asked)

    @property
    def listings(self) -> tuple[tuple[int, ...], ...]:
        """For each instrument, the indices of those that routing treats as one with it, its own included."""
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
        """The files that the strategy's host runs: the strategy and the risk file, but no voter."""
        return [code for code in (self.strategy.code, self.risk.code) if code]


def decode_book(data: bytes) -> Book:
    """Decode the JSON of a book. Raises msgspec.DecodeError, also if a setting is out of bounds."""
    return bounded(msgspec.json.decode(data, type=Book))


def book_of(settings: str) -> Book:
    """Return the book that the settings in a log describe. Raises BookError if this version cannot read them.

    Contradictions are not looked for again: `parse.check_book` did that when the settings were journaled, and a newer
    check must not stop a running book.
    """
    try:
        return decode_book(settings.encode())
    except (msgspec.DecodeError, RecursionError) as error:
        raise BookError(f"the book's settings cannot be read by this version: {error}") from None


def settings_of(book: Book) -> str:
    """Return a book's settings as events contain them: JSON with every default written out."""
    return msgspec.json.encode(book).decode()
