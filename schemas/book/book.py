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
from quorum.schemas.book.account import AccountSettings
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.book.code import Code, code_in
from quorum.schemas.book.costs import Fees, Interest, Yearly
from quorum.schemas.book.execution import ExecutionSettings
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.book.holdings import Holdings
from quorum.schemas.book.hours import TradingHours
from quorum.schemas.book.instrument import Instrument as Instrument  # noqa: PLC0414 # part of a book
from quorum.schemas.book.lessons import LessonSettings, RagSettings
from quorum.schemas.book.migration import is_current, migrated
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
from quorum.schemas.currencies import ConversionStep, conversion, money_of, pair_of
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import Mode
from quorum.schemas.fields import BOOK_NAME, MAX_INSTRUMENTS
from quorum.schemas.prompts import Prompt, Slot, slots_of

Source = Literal["alpaca", "finnhub", "gdelt", "yahoo", "edgar"]
_ProperName = Annotated[
    str, Meta(pattern=r"^\w[\w &.'/-]{0,63}$(?!\n)", description="a plain name of up to 64 characters")
]
_Date = Annotated[
    str, Meta(pattern=r"^(\d{4}-\d\d-\d\d(T\d\d:\d\d(:\d\d)?)?)?$(?!\n)", description="a date such as 2025-03-01")
]
_FolderBelow = Annotated[
    str, Meta(pattern=r"^(\w[\w.-]*(/\w[\w.-]*)*)?$(?!\n)", description="a folder below the book's, like cassettes/my")
]


class FeatureSettings(Section, frozen=True, kw_only=True):
    """The length of the book's bars, and the periods of its built-in indicators."""

    bar_s: Seconds = 60
    """Length of a bar, in seconds. Bars of this length are built from trades if the feed has none."""
    ema_fast: Count = 20
    """Period of the fast exponential moving average (EMA), in bars. The rule `ema_cross` is long while the fast EMA is
    above the slow EMA."""
    ema_slow: Count = 50
    """Period of the slow exponential moving average, in bars. It is also the warm-up: voters are first asked, and the
    rule `ema_cross` first trades, after this many bars."""
    rsi: Count = 14
    """Period of the relative strength index, in bars."""
    atr: Count = 14
    """Period of the average true range (ATR), in bars. Stop-losses and take-profits are measured in multiples of it."""
    volatility_decay: Share = 0.94
    """Decay factor per bar of the exponentially weighted variance of returns. With 0.94, the newest squared return has
    a weight of 6 %."""


class TextSettings(Section, frozen=True, kw_only=True):
    """Which texts (news and posts) the book accepts, and how they are checked before a model sees them."""

    keys: Names = ()
    """Subjects whose texts the book uses, such as `[BTC]`. Empty uses all texts. If a text's subject (its key) matches
    none of the book's instruments, the text is labeled with that key and shown in the questions about every
    instrument."""
    sources: Names = ()
    """Authors and publishers whose texts are accepted. Empty accepts every source."""
    max_age_s: Seconds = 3600
    """Maximum time from a text's publication to its arrival, in seconds. A text that arrives later is dropped as
    stale."""
    window_min: Minutes = 60
    """How long a text keeps appearing in the questions to voters, in minutes of trading time. If no question is asked
    in that time, the text still reaches the next question."""
    max_texts: Annotated[int, within(0, 64)] = 8
    """Maximum number of news stories in one question to the voters. The question shows the most important stories, and
    says how many texts were left out."""
    max_tokens: Annotated[int, within(50, 100_000)] | None = None
    """Budget for the news in a question about one instrument, in tokens of about four characters. Stories are added in
    the order of their importance until the next one does not fit. Null sets no budget."""
    max_chars: Annotated[int, within(40, 4_000)] = 400
    """Maximum length of each text in a question, in characters. Longer texts are cut. A company's own filing may have
    five times as many."""
    crash_move_pct: Percent | None = 2.0
    """Price move that confirms a text's claim of a crash or a surge, in percent. If the price has not moved that far in
    the last day or two, the text is withheld from models. A claim with a size needs half of that size instead: "down
    20 %" needs a fall of 10 %. Null turns this check off."""
    dedupe_hours: Hours = 24
    """How long a text is remembered so that its duplicates can be dropped, in hours."""
    source_weights: Annotated[
        dict[Annotated[str, Meta(pattern="^[^A-Z]+$", description="in lower case")], Weight], MANY
    ] = {}
    """Weight of each author or publisher in the mean sentiment that voters see. Write the names in lower case, as in
    `{reuters: 2}`. Sources that are not listed have a weight of 1."""
    half_life_min: HalfLife | None = None
    """Age, in minutes, at which a text has half the weight of a new one in the mean sentiment. With null, age does not
    matter."""
    similar_pct: Likeness = 0
    """Similarity of wording at or above which a text is dropped as a duplicate, in percent. 75 is a good value. With 0,
    a text is a duplicate only if it has the same words as a recent text."""
    corroborate_min: MinutesOrNone | None = None
    """How long a text with a major claim waits for a second source, in minutes. A text that reports a hack, a ban, an
    approval or the like is withheld from models until another of the `sources` reports the same. This also holds back
    much genuine news. 0 or null turns the check off."""
    review_min: MinutesOrNone | None = None
    """How long a suspicious text waits for a person to approve it, in minutes. Models do not see it meanwhile. 0 drops
    such texts at once, and null uses `window_min`."""
    meaning_pct: Likeness = 0
    """Similarity of meaning at or above which two headlines count as one story, in percent. They must also have the
    same stance, names and numbers. The later headline is then a duplicate, or a second source for the earlier headline.
    60 is a good value. With 0, only the wording is compared."""

    @property
    def review_wait_min(self) -> int:
        """Minutes for which a flagged text waits for a person's review: `review_min`, or `window_min` if that
        is unset.
        """
        return self.window_min if self.review_min is None else self.review_min


class DocumentSettings(Section, frozen=True, kw_only=True):
    """A library of filings, reports or playbooks. Relevant passages are quoted in the questions to models."""

    library: Annotated[str, Meta(min_length=1, max_length=4096)]
    """The file that `quorum import documents` wrote, relative to the book's file."""
    passages: Annotated[int, within(0, 20)] = 3
    """Number of passages that a question quotes for each instrument."""
    per_day_usd: Amount = Decimal("0.1")
    """Maximum spending on searches of the library per UTC day, in USD. It matters only if the library uses Amazon Titan
    embeddings, which charge for each query. All searches of the same library count toward the cap."""


class AnalystSettings(Section, frozen=True, kw_only=True):
    """Which voters are asked for a BUY, SELL or HOLD, when they are asked, and with which prompt."""

    models: tuple[str, ...] = ()
    """Names of the voters to ask, from the section `models`. If empty, there is no vote."""
    when: Literal["schedule", "entry", "request"] = "schedule"
    """When the voters are asked. `schedule` asks every `every_min`. `entry` asks only while the rule wants to open a
    position, at once and then every `every_min`, which saves most calls. `request` asks only on a command, and lets the
    answers vote; `quorum ask` works that way."""
    every_min: Minutes = 15
    """Interval between regular questions about an instrument, in minutes. While its market is closed, these questions
    pause, and one is asked shortly before the open. With an interval of a day or more, questions are asked only before
    the open."""
    on_news: bool = True
    """Also ask the voters as soon as a news item or post has passed the checks of the section `text`."""
    news_cooldown_s: Seconds = 60
    """Minimum time between two questions that are triggered by news, in seconds."""
    deadline_s: Seconds = 30
    """Time that voters have to answer a question, in seconds. Later answers do not count."""
    prompt: Prompt | None = None
    """The prompt that language models get. Give a file relative to the book, or the name of a prompt that comes with
    Quorum: `market`, `headlines`, `numbers` or `position`. Null uses the default prompt."""
    market: str = ""
    """Id of the instrument that questions show as the overall market, for comparison. If empty, the market is SPY, VOO,
    IVV, VTI or BTC, provided that the book lists it with the same calendar as the instrument in question. Failing that,
    it is the mean of the book's other instruments."""
    screen: str = ""
    """Name of a cheap model from `models` that is asked first, to save money. If it abstains or confidently answers
    HOLD, the other voters are not asked. Empty asks all voters at once."""
    screen_confidence: Share = 0.6
    """Confidence that a HOLD from the `screen` model needs for the other voters to be skipped. They are always skipped
    if that model abstains."""
    screen_deadline_s: Seconds = 10
    """Time that the `screen` model has to answer, in seconds. This time counts toward `deadline_s`."""
    sample: Annotated[int, within(0, 1_000_000)] = 0
    """Which set of recorded answers a backtest uses. Each number has its own set, so changing it asks the models the
    same questions again. That shows how much a result depends on chance in their answers."""
    mask: bool = False
    """Hide names, dates and price levels from all models but the built-in voters. In a backtest, a language model might
    otherwise recognize the period and remember what happened next."""
    mask_names: Annotated[tuple[_ProperName, ...], Meta(max_length=100)] = ()
    """Additional names that `mask` removes from texts, such as companies, products and people."""


class ConsensusSettings(Section, frozen=True, kw_only=True):
    """How many voters must agree, and how votes are weighted."""

    agree: Count = 2
    """Number of voters that must give the same answer. If fewer agree, the vote gives no signal."""
    fallback: str = ""
    """Name of the voter that decides alone when too many others fail or answer late. It does not step in for voters
    that abstain. If empty, such a vote gives no signal."""
    second_round: bool = False
    """If the voters disagree, show them each other's reasons and ask again. The second answers count. Both rounds must
    fit into `analysts.deadline_s`."""
    min_confidence: Share = 0.0
    """Confidence below which a voter's BUY or SELL counts as HOLD."""
    weights: Literal["equal", "accuracy"] = "equal"
    """How votes are weighted. With `equal`, all voters count the same. With `accuracy`, a voter counts more the more
    often it has been right in this book."""
    calibrate: bool = False
    """Replace a voter's stated confidence with its measured hit rate at that confidence. A voter that says 0.9 but is
    then right 60 % of the time comes to count as about 0.6."""
    prior_outcomes: Count = 20
    """Strength of the prior on a voter's accuracy, as a number of neutral outcomes. They are added to the voter's
    measured outcomes, so a larger number makes its weight change more slowly."""
    disagreement_alert_min: Minutes | None = None
    """Minimum time between two alerts that the voters disagree about an instrument, in minutes. Null turns these alerts
    off."""
    tolerance_pct: Annotated[float, within(0.01, 100)] = 0.25
    """For the rule `portfolio_vote`: the no-trade band around each weight, in percent of equity. With 0.25, a position
    of 10.2 % is not resized to a wanted 10 %."""

    @property
    def learns(self) -> bool:
        """Whether the voters' past accuracy is used to weight their votes or to calibrate their confidence."""
        return self.weights == "accuracy" or self.calibrate


LARGEST_PARAMETER = 1e15
Parameter = Annotated[float, within(-LARGEST_PARAMETER, LARGEST_PARAMETER)]


class StrategySettings(Section, frozen=True, kw_only=True):
    """The trading rule, how it combines with the models' vote, and the default stop-loss and take-profit."""

    mode: Mode = "consensus"
    """How the models' vote and the trading rule combine. `consensus` enters when both agree, and exits when either
    turns against the position. `override` also lets a very confident vote trade without the rule. In `advisory`, the
    rule trades and the vote can only veto an entry. A book without voters defaults to `advisory`."""
    bias_ttl_min: Minutes = 60
    """The horizon: how long the result of a vote stays in force, and over what time each answer is scored, in minutes
    of trading time. With daily bars, 1,440 is one session."""
    rule: Literal["ema_cross", "none", "portfolio_vote", "external"] | Code = "ema_cross"
    """The trading rule: a Python file relative to the book, or a name from `quorum strategy list`. With `none`, the
    vote alone decides. With `portfolio_vote`, the voters answer with portfolio weights for all instruments. With
    `external`, another program sends the target positions, over HTTP or on the topic `external-targets`."""
    settings: dict[str, Parameter] = msgspec.field(default={}, name="with")
    """Values for the parameters of the rule and its indicators. For example, `{buy: 25, strength.period: 10}` sets the
    rule's parameter `buy` and the period of its indicator `strength`."""
    override_confidence: Share = 0.8
    """In mode `override`: the confidence at or above which a vote trades without the rule's agreement."""
    hold_exits: bool = False
    """Close the position when the voters agree on HOLD."""
    stop_atr: AverageRanges | None = None
    """Distance of the stop-loss from the entry price, in average true ranges (ATRs). A vote may set a closer stop. With
    null, the book adds no stop of its own."""
    take_profit_atr: AverageRanges | None = None
    """Distance of the take-profit from the entry price, in average true ranges (ATRs). A vote may set a closer
    take-profit. With null, the book adds none of its own."""
    limit_expiry_s: Seconds | None = None
    """Time after which an unfilled limit or stop entry of a rule or an operator expires, in seconds. A rule can
    override it for one order with `bars`. With null, a rule's entry does not expire, and a manual entry expires after
    five bars or an hour, whichever is longer. An `external` strategy ends its entries itself."""
    flat_before_close_min: Annotated[int, within(1, 720)] | None = None
    """Close all positions this many minutes before the end of each trading day. This applies to instruments with a
    `calendar`. A position that the strategy still wants is opened again at the next open. Null keeps positions
    overnight."""

    @property
    def is_hosted(self) -> bool:
        """Whether the strategy is a built-in rule or a Python file that Quorum runs, not a vote or another program."""
        return self.rule not in ("none", "portfolio_vote", "external")

    @property
    def code(self) -> Code | None:
        """The strategy file, or None if the rule is built in."""
        return None if isinstance(self.rule, str) else self.rule


class VenueSettings(Fees, frozen=True, kw_only=True):
    """Costs and behavior of the simulated exchange, which fills orders in backtests and paper trading."""

    slippage_bps: Costs = 1.0
    """Slippage of market, stop and take-profit fills, in basis points. With 1, a buy that meets a price of 100 fills at
    100.01."""
    latency_ms: Delay = 100
    """One-way delay between the book and the venue, in milliseconds. It applies to the order, and again to the report
    of its fill. A market order that is decided at a bar's close fills at the next bar's open. If it takes a tenth of a
    bar or a minute to arrive, whichever is shorter, it fills at that bar's close instead."""
    max_volume_pct: Annotated[float, within(0.0001, 100)] | None = None
    """Maximum share of a bar's or a trade's volume that the book can fill, in percent. The rest of the order stays
    open. Null sets no limit."""
    stop_overrun_pct: PercentOfAll | None = None
    """How far beyond its trigger a stop fills, in percent of the way to the bar's worst price. With 15, a sell stop at
    95 fills at 94.40 if the bar's low is 91. Null means 15 divided by the square root of the bar's length in minutes,
    or 0 if `slippage_bps` is 0."""
    fees: Annotated[dict[str, Fees], MANY] = {}
    """Costs of particular venues or instruments, as in `{kraken: {taker_bps: 26}}`. A key is an instrument's id, or the
    venue's name after the `@`. An instrument inherits the costs that it leaves out from its venue, and a venue inherits
    them from the section `venue`. Risk checks and `execution.route` use these costs with real money too."""
    debit_pct: Yearly = 5.0
    """Interest on a loan, which is a negative cash balance in any currency, in percent per year."""
    interest: dict[str, Interest] = {}
    """Interest rates on the cash in particular currencies, as in `{USD: {credit_pct: 4, debit_pct: 6}}`. Other
    currencies earn nothing, and pay `debit_pct`."""

    def at(self, instrument: str) -> Fees:
        """Return an instrument's trading costs: its own entry in `fees`, or else its venue's, or else the defaults."""
        return self.fees.get(instrument) or self.fees.get(venue_of(instrument)) or self


class ReplaySettings(Section, frozen=True, kw_only=True):
    """The default period and recorded answers of a backtest. Options on the command line override them."""

    start: _Date = msgspec.field(default="", name="from")
    """First day or time of the backtest, in UTC, such as `2025-03-01` or `2025-03-01T14:30`. Earlier data warms up the
    indicators, and tells what the strategy holds at the start. If empty, the backtest starts where the archive does."""
    end: _Date = msgspec.field(default="", name="to")
    """Day on which the backtest ends, in UTC and exclusive. With `2025-04-01`, the last day traded is 31 March. If
    empty, the backtest runs to the end of the archive."""
    cassette: _FolderBelow = ""
    """Folder in which the models' answers are recorded, so that each is paid for only once. It must be inside the
    folder of the book's file, as `cassettes/my` is. `quorum replay` asks for missing answers after you confirm their
    price."""
    allow: Names = ()
    """Codes of the refusals that you have checked and want to override, such as `[split]` for a fall that is a real
    crash. The backtest then runs, and its result says what you confirmed."""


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
    """Sources that a live book polls for each traded instrument. `alpaca`, `finnhub`, `gdelt` and `yahoo` supply
    news, and `edgar` supplies SEC filings and financial statements."""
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

    @property
    def has_real_money(self) -> bool:
        """Whether the book has an account that is not at a testnet, whoever executes its orders."""
        return any(not account.testnet for account in self.accounts.values())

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
        """Whether questions show the current side (long, short or flat) of a strategy file.

        That side depends on trading, because a stop or a rejected entry can change it.
        """
        return self.shows("rule") and self.strategy.code is not None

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
        universe's current members count.
        """
        leads = {
            listings[0]
            for each, listings in zip(self.instruments, self.listings, strict=True)
            if each.traded and each.is_member(now) and (not each.expiry or self.is_current(each, now))
        }
        return 100 / max(len(leads), 1)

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

    def hearers(self, speakers: Sequence[str]) -> tuple[str, ...]:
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


def decode_book(data: bytes) -> Book:
    """Decode the JSON of a stored book. Raises msgspec.DecodeError, also if a setting is out of bounds."""
    if not is_current(data):
        data = msgspec.json.encode(migrated(msgspec.json.decode(data)))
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


def with_past_instruments(versions: Sequence[Book]) -> Book:
    """Return the last version of a book's settings, with every instrument that any of them has had."""
    instruments = {each.id: each for version in versions for each in version.instruments}
    return msgspec.structs.replace(versions[-1], instruments=tuple(instruments.values()))


def settings_of(book: Book) -> str:
    """Return a book's settings as events contain them: JSON with every default written out."""
    return msgspec.json.encode(book).decode()
