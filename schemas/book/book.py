"""A book: one account with its own capital, instruments, models and limits. These types describe a BOOK.yaml.

Every number that influences a decision is set here, so two runs on the same data differ only if their books do. The
type of a setting defines its bounds (`schemas.book.settings`).
"""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from quorum.schemas.base import venue_of
from quorum.schemas.book.account import Account
from quorum.schemas.book.breakers import BreakerSettings
from quorum.schemas.book.code import Code, code_in
from quorum.schemas.book.execution import ExecutionSettings, Fees
from quorum.schemas.book.exits import ExitSettings
from quorum.schemas.book.instrument import Instrument as Instrument  # noqa: PLC0414 # part of a book
from quorum.schemas.book.lessons import LessonSettings, RagSettings
from quorum.schemas.book.risk import RiskSettings
from quorum.schemas.book.rollout import RolloutSettings
from quorum.schemas.book.settings import (
    MANY,
    AverageRanges,
    Capital,
    Chars,
    Costs,
    Count,
    Delay,
    Fee,
    HalfLife,
    Hours,
    Likeness,
    MakerFee,
    MarkMinutes,
    Minutes,
    MinutesOrNone,
    Names,
    PartOfVolume,
    Percent,
    PercentOfAll,
    RuleSetting,
    Seconds,
    Section,
    Share,
    Texts,
    Weight,
    within,
)
from quorum.schemas.book.voters import BudgetSettings
from quorum.schemas.book.voters import ModelSettings as ModelSettings  # noqa: PLC0414 # part of a book
from quorum.schemas.errors import BookError
from quorum.schemas.events.decisions import Mode
from quorum.schemas.fields import BOOK_NAME
from quorum.schemas.prompts import Prompt

PromptVersion = Literal["v1", "v2"]
_ProperName = Annotated[str, Meta(pattern=r"^\w[\w &.'/-]{0,63}$(?!\n)")]


class FeatureSettings(Section, frozen=True, kw_only=True):
    """Indicator periods, in bars."""

    bar_s: Seconds = 60
    """Length of a bar, including those that are built from trades if the feed has no bars."""
    ema_fast: Count = 20
    ema_slow: Count = 50
    rsi: Count = 14
    atr: Count = 14
    volatility_decay: Share = 0.94
    """Decay factor of the exponentially weighted variance."""
    regime_bars: Count | None = None
    """Bars over which the usual volatility is averaged; 1,000 in a book's file. With null, nothing is turbulent."""


class OutcomeSettings(Section, frozen=True, kw_only=True):
    """What is measured about predictions. It changes no decision."""

    detailed: bool = False
    """Add excursions, timeframe and regime to outcomes, and publish scorecards. True in a book's file."""
    scorecard_days: Annotated[int, within(1, 366, always=True)] = 7


class TextSettings(Section, frozen=True, kw_only=True):
    """Which texts the book uses, and which of them models may see."""

    keys: Names = ()
    """Text keys (`BTC`) to use; empty uses all. A text whose key is no instrument is shown to all, labelled."""
    sources: Names = ()
    """Allowed authors and publishers; empty allows all."""
    max_age_s: Seconds = 3600
    """Maximum age of a text when it is first observed. Older texts are dropped as stale."""
    window_min: Minutes = 60
    """How long a text appears in questions."""
    max_texts: Texts = 8
    """Maximum number of texts in a question; the newest are used."""
    max_chars: Chars = 400
    """Maximum length of each text in a question."""
    crash_move_pct: Percent = 0.5
    """A text that claims a crash or surge is flagged unless prices moved at least this much in the last window."""
    dedupe_hours: Hours = 24
    source_weights: Annotated[dict[Annotated[str, Meta(pattern="^[^A-Z]+$")], Weight], MANY] = {}
    """Weight of a source in a question's mean sentiment, by author or publisher in lower case. The default is 1."""
    half_life_min: HalfLife | None = None
    """Age at which a text has half the weight of a new one in that mean. By default, age does not matter."""
    defences: Literal["basic", "strict"] = "basic"
    """`strict` drops disguised sources, flags texts that read like instructions to a model, removes hidden
    characters from what models see, and turns on the next three settings."""
    similar_pct: Likeness | None = None
    """Minimum similarity at which a text is a duplicate of a recent one; 0 compares only the words. Default with
    `strict`: 75."""
    corroborate_min: MinutesOrNone | None = None
    """How long a claim (hack, ban, approval ...) waits for a second source from `sources`; 0 requires none. Default
    with `strict`: `window_min`."""
    review_min: MinutesOrNone | None = None
    """How long a flagged text waits for a person; 0 drops it. Default with `strict`: `window_min`."""
    meaning_pct: Likeness = 0
    """Minimum similarity in meaning at which headlines with the same stance, names and numbers tell the same story,
    as a duplicate or as a second source. 60 is a good value; 0 compares only letters."""
    compare_facts: bool = False
    """Headlines with similar letters must also agree in stance, names and numbers to count as copies or to confirm
    each other. On in a book's file, and always with `meaning_pct`."""

    def preset(self) -> TextSettings:
        """Return the settings with the defaults of `defences` filled in."""
        strict = self.defences == "strict"
        defaults = {"similar_pct": 75, "corroborate_min": self.window_min, "review_min": self.window_min}
        open_ones = {name: value if strict else 0 for name, value in defaults.items() if getattr(self, name) is None}
        return msgspec.structs.replace(self, **open_ones)


class AnalystSettings(Section, frozen=True, kw_only=True):
    """Which models are asked, and when."""

    models: tuple[str, ...] = ()
    """Names from `models`; empty asks no model."""
    every_min: Minutes = 15
    on_news: bool = True
    """Ask as soon as a text passes the checks."""
    news_cooldown_s: Seconds = 60
    deadline_s: Seconds = 30
    prompt_version: PromptVersion = "v1"
    """Version of the built-in prompt and of the answer format. The default stays at the first version, because
    recorded answers are only valid for the exact prompt."""
    prompt: Prompt | None = None
    """Custom prompt that replaces the built-in one. In a BOOK.yaml: a file, relative to the book, or the name of a
    prompt that comes with Quorum."""
    screen: str = ""
    """Name from `models` of a cheap model that is asked first. The others are asked unless it sees nothing to do.
    Empty asks all models at once."""
    screen_confidence: Share = 0.6
    """Minimum confidence at which a HOLD from the screen ends the question. An abstention always ends it."""
    screen_deadline_s: Seconds = 10
    """How long to wait for the screen before the others are asked; part of `deadline_s`."""
    sample: Annotated[int, within(0, 1_000_000, always=True)] = 0
    """Another number asks the same questions again, and a cassette keeps the answers of each number apart."""
    mask: bool = False
    """Hide names, dates and price levels from outside models, which may remember what came next."""
    mask_names: Annotated[tuple[_ProperName, ...], Meta(max_length=100)] = ()
    """More names that the mask removes from texts: companies, products, people."""


class ConsensusSettings(Section, frozen=True, kw_only=True):
    """How many models must agree, and how votes are weighted."""

    agree: Count = 2
    fallback: str = ""
    """Model that decides alone if others fail or are late, so that too few vote. It never replaces an abstention."""
    min_confidence: Share = 0.0
    """A verdict with less confidence counts as HOLD."""
    weights: Literal["equal", "accuracy"] = "equal"
    """`equal` gives every model one vote; `accuracy` weights votes by how often each model was right in this book."""
    calibrate: bool = False
    """Replace a model's stated confidence by how often it was right at that confidence."""
    prior_outcomes: Count = 20
    """Strength of the prior, in outcomes. The larger it is, the more slowly a model's weight changes."""
    disagreement_alert_min: Minutes | None = None
    """Minimum time between two alerts about disagreement on one instrument; null turns these alerts off."""

    @property
    def learns(self) -> bool:
        """Return whether votes depend on measured outcomes."""
        return self.weights == "accuracy" or self.calibrate


class StrategySettings(Section, frozen=True, kw_only=True):
    """How the models' vote and the rule combine into a target position."""

    mode: Mode = "consensus"
    """In a BOOK.yaml that asks no models, the default is `advisory`: the rule trades alone."""
    bias_ttl_min: Minutes = 60
    """How long a consensus influences the target."""
    rule: Literal["ema_cross", "none"] | Code = "ema_cross"
    """In a BOOK.yaml also a Python file, relative to the book, or the name of a rule that comes with Quorum."""
    settings: dict[str, RuleSetting] = msgspec.field(default={}, name="with")
    """Values for the parameters of such a rule (`buy`) and of its indicators (`strength.period`)."""
    override_confidence: Share = 0.8
    """In mode `override`, a consensus with at least this confidence acts without waiting for the local rule."""
    hold_exits: bool = False
    """Close the position on a consensus of HOLD."""
    stop_atr: AverageRanges | None = None
    """Distance of the stop from the entry, in ATRs. A vote may set a closer stop."""
    target_atr: AverageRanges | None = None
    limit_expiry_s: Seconds = 3600
    """How long a rule's limit entry rests, but no shorter than a market entry may take to fill."""


class VenueSettings(Section, frozen=True, kw_only=True):
    """Costs and behavior of the simulated exchange."""

    maker_bps: MakerFee = 10.0
    taker_bps: Fee = 10.0
    slippage_bps: Costs = 1.0
    latency_ms: Delay = 100
    """Delay of an order on its way to the venue, and again of the fill on its way back."""
    max_volume_pct: PartOfVolume | None = 10.0
    """Maximum share of a bar's or trade's volume that the book can fill; null fills every order completely."""
    stop_overrun_pct: PercentOfAll = 50.0
    """Where a stop fills in the bar that triggers it: 0 is the trigger price, 100 the bar's worst price beyond it."""
    fees: dict[str, Fees] = {}
    """Fees of the venues that charge others, by the name after `@`. Routing compares them, with real money too."""

    def at(self, instrument: str) -> VenueSettings:
        """Return the settings with the fees of an instrument's venue."""
        fees = self.fees.get(venue_of(instrument))
        return msgspec.structs.replace(self, **msgspec.structs.asdict(fees)) if fees else self


class Book(Section, frozen=True, kw_only=True):
    """All settings of a book."""

    name: Annotated[str, Meta(pattern=f"^{BOOK_NAME.pattern}$")]
    instruments: Annotated[tuple[Instrument, ...], Meta(min_length=1, max_length=64)]
    archive: str = ""
    """Folder of the archive, relative to the book's file, or `s3://BUCKET/PREFIX`."""
    currency: str = "USD"
    cash: Capital = Decimal(100000)
    periods_per_year: Literal[252, 365] = 365
    """Trading days per year, used to annualize metrics."""
    mark_every_min: MarkMinutes = 60
    """Interval between samples of the book's equity."""
    features: FeatureSettings = FeatureSettings()
    text: TextSettings = TextSettings()
    analysts: AnalystSettings = AnalystSettings()
    consensus: ConsensusSettings = ConsensusSettings()
    rollout: RolloutSettings = RolloutSettings()
    outcomes: OutcomeSettings = OutcomeSettings()
    strategy: StrategySettings = StrategySettings()
    exits: ExitSettings = ExitSettings()
    risk: RiskSettings = RiskSettings()
    breakers: BreakerSettings = BreakerSettings()
    rag: RagSettings | None = None
    """The memory of similar trades. `rag: {}` turns it on with its defaults."""
    lessons: LessonSettings = LessonSettings()
    execution: ExecutionSettings = ExecutionSettings()
    venue: VenueSettings = VenueSettings()
    models: dict[str, ModelSettings] = {}
    budget: BudgetSettings = BudgetSettings()
    on_unrecorded: Literal["ask", "fallback", "hold", "fail"] = "ask"
    """What a replay does with a question that has no recorded verdict. `ask`: ask the model, within the budget.
    `fallback`: ask only offline voters. `hold`: treat it as unanswered. `fail`: stop."""
    operators: dict[Annotated[str, Meta(min_length=1, max_length=64)], str] = {}
    """Public keys (`ssh-ed25519 ...`) of who may command the book, by name. If empty, any writer of `control` may."""
    accounts: dict[str, Account] = {}
    """Real accounts by venue, the part after `@` in an instrument's id. If empty, the book trades on paper."""

    @property
    def has_derivatives(self) -> bool:
        """Whether the book trades a perpetual or a future."""
        return any(instrument.kind != "spot" for instrument in self.instruments)

    @property
    def keeps_trades(self) -> bool:
        """Whether a decision depends on the book's closed trades."""
        return self.risk.sizing == "kelly" or self.rag is not None or self.lessons.is_on

    @property
    def questions_depend_on_trades(self) -> bool:
        """Whether a question depends on earlier answers, limits and fills, so that it cannot be found in advance."""
        return self.rag is not None and self.rag.show_to_models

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

    @property
    def asks_outside(self) -> bool:
        """Whether the book asks a hosted, local or Python model."""
        return any(self.models[name].is_outside for name in self.asked)

    @property
    def listings(self) -> tuple[tuple[int, ...], ...]:
        """For each instrument, the indices of those that routing treats as one with it, its own included."""
        symbols = [each.id.partition("@")[0] if self.execution.route else each.id for each in self.instruments]
        return tuple(tuple(k for k, other in enumerate(symbols) if other == symbol) for symbol in symbols)

    @property
    def code(self) -> tuple[Code, ...]:
        """Every Python file that the book contains, each once."""
        return tuple(dict.fromkeys(code_in(self)))


def decode_book(data: bytes) -> Book:
    """Decode the JSON of a book, as this or an earlier version wrote it. Raises msgspec.DecodeError."""
    return msgspec.json.decode(re.sub(rb'"fast_brain"(?=: ?"(ema_cross|none)")', b'"rule"', data), type=Book)


def book_of(settings: str) -> Book:
    """Return the book that the settings in a log describe. Raises BookError if this version cannot read them.

    The rules of `parse.check_book` are not applied again: they were checked when the settings were journaled, and a
    newer rule must not stop a running book.
    """
    try:
        return decode_book(settings.encode())
    except (msgspec.DecodeError, RecursionError) as error:
        raise BookError(f"the book's settings cannot be read by this version: {error}") from None


def settings_of(book: Book) -> str:
    """Return a book's settings as events contain them: JSON with every default written out."""
    return msgspec.json.encode(book).decode()
