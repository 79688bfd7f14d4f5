"""An instrument's definition: facts that each know where they come from, and the settings that they give a book."""

from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Literal, get_args

import msgspec

from quorum.schemas.currencies import SUBUNITS

Origin = Literal["assumed", "source", "stated"]
"""From the weakest to the strongest. A source includes what follows from it, such as its exchange's currency."""
KINDS = ("stock", "index", "forex", "crypto", "perpetual", "future")
NONE = "none"
"""The value of a fact that does not apply or is not known."""
FACTS = (
    "kind",
    "exchange",
    "calendar",
    "time_zone",
    "currency",
    "multiplier",
    "tick_size",
    "lot_size",
    "min_notional",
    "expiry",
    "prices",
    "volume",
    "price_limits_pct",
    "same_day_sale",
)
"""The names of the facts, in the order in which they are shown."""
_DESCRIPTIVE = ("exchange", "time_zone")
"""Facts that are no settings of a book."""


class InstrumentFact(msgspec.Struct, frozen=True, array_like=True):
    """One property of an instrument, such as its currency, with its origin: stated by the user, read or assumed."""

    value: str
    """As `quorum import --define` takes it."""
    origin: Origin
    reason: str = ""
    """The evidence, such as `the suffix .T`."""

    def implying(self, value: str, reason: str = "") -> InstrumentFact:
        """Return a `InstrumentFact` with a `value` that is derived from this one.

        If this one is only assumed, so is the result.
        """
        return InstrumentFact(value, "assumed" if self.origin == "assumed" else "source", reason or self.reason)


type Facts = dict[str, InstrumentFact]


def read(reason: str, **values: str) -> Facts:
    """Wrap values as instrument facts that were read from the data source. Empty values are left out."""
    return {name: InstrumentFact(value, "source", reason) for name, value in values.items() if value}


def assumed(reason: str, **values: str) -> Facts:
    """Wrap values as instrument facts that are only assumed. Empty values are left out."""
    return {name: InstrumentFact(value, "assumed", reason) for name, value in values.items() if value}


def strongest(*candidates: Mapping[str, InstrumentFact]) -> Facts:
    """Merge sets of facts about an instrument, taking each fact from its most reliable origin.

    In a tie, the first wins.
    """
    rank = get_args(Origin).index
    best = dict[str, InstrumentFact]()
    for facts in candidates:
        for name, fact in facts.items():
            if name not in best or rank(fact.origin) > rank(best[name].origin):
                best[name] = fact
    return best


def value_of(facts: Mapping[str, InstrumentFact], name: str) -> str:
    """Return the value of a fact, or an empty string if it has none."""
    return facts[name].value if name in facts and facts[name].value != NONE else ""


class InstrumentDefinition(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What an archive knows about an instrument."""

    facts: Facts
    told: Facts = {}
    """What the user and the sources have told, and an exchange that holidays have shown. Later imports keep these."""
    extra_days: tuple[str, ...] = ()
    """Dates on which it traded although its calendar has no session."""
    skips_weekends: bool = False
    """Whether it has no calendar, and its daily bars show that it does not trade on weekends."""
    basis: tuple[int, int] | None = None
    """The `Sample.rank` of the data from which it was derived."""
    first_price: float = 0.0

    @property
    def currency(self) -> str:
        """The currency in which it is paid, so GBP for prices in pence. Empty if it is unknown."""
        quoted = value_of(self.facts, "currency")
        return SUBUNITS.get(quoted, quoted)

    def settings(self, own: Mapping[str, Any]) -> dict[str, Any]:
        """Return this instrument's settings for a book: the book's `own`, with this definition filling in the rest."""
        defined = {name: _setting(name, each.value) for name, each in self.facts.items() if name not in _DESCRIPTIVE}
        if own.get("kind", "future") != "future":
            defined.pop("expiry", None)
        if "prices" in defined and self.facts["prices"].origin != "stated":
            del defined["prices"]  # what a file shows holds only for that file, and its report has it
        guessed = [name for name in defined if self.facts[name].origin == "assumed" and name not in own]
        if self.skips_weekends and "calendar" not in own:
            defined["weekends"] = False
        settings = defined | {"assumed": guessed} | dict(own)
        if whole := SUBUNITS.get(str(settings.get("currency"))):
            settings["currency"] = whole
            if "multiplier" not in own:
                settings["multiplier"] = defined.get("multiplier", Decimal(1)) / 100
        return settings


def _setting(name: str, value: str) -> Any:  # noqa: ANN401 - any value of a book's file
    """Return a fact's value as a book would state it. Raises ValueError or ArithmeticError."""
    match name:
        case "kind":
            return value if value in ("perpetual", "future") else "spot"
        case "tick_size" | "lot_size" | "multiplier" | "min_notional":
            return None if value == NONE else Decimal(value)
        case "price_limits_pct":
            return [] if value == NONE else [float(each) for each in value.split(",")]
        case "same_day_sale":
            return value == "true"
        case _:
            return "" if value == NONE and name != "volume" else value
