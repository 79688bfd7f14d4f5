"""Checks the facts that a user states with `--define`."""

from collections.abc import Collection, Mapping
from difflib import get_close_matches

import msgspec

from quorum.archive.calendars import ALWAYS, names
from quorum.archive.instrument_definition import FACTS, KINDS, NONE, Facts, InstrumentDefinition, InstrumentFact
from quorum.connectors.external_data import printable
from quorum.importers.instruments.exchanges import BY_NAME, CRYPTO_EXCHANGES
from quorum.importers.instruments.names import of_exchange
from quorum.schemas.book.instrument import Instrument
from quorum.schemas.book.settings import bounded
from quorum.schemas.currencies import SUBUNITS
from quorum.schemas.errors import ArchiveError

_CHOICES = {
    "kind": KINDS,
    "prices": ("raw", "unadjusted", "adjusted"),
    "volume": ("units", "notional", "ticks", NONE),
    "same_day_sale": ("true", "false"),
}
_FORMS = {
    "currency": "a code such as JPY, or GBp for pence",
    "expiry": "a time such as 2024-03-15T13:30:00Z",
    "price_limits_pct": "percentages such as 5,10",
}


def stated_facts(values: Mapping[str, str]) -> Facts:
    """Validate the instrument properties given with `--define`, and return those that have a value.

    Raises ArchiveError.
    """
    for name in values:
        if name == "time_zone":
            raise ArchiveError(
                "--define time_zone: an instrument's zone comes from its calendar; for the zone of a file's"
                " times, set --tz"
            )
        if name not in FACTS:
            raise ArchiveError(f"--define {printable(name)}: no such fact; {_choose(name, FACTS)}")
    return {
        name: InstrumentFact(_checked(name, value), "stated", "--define") for name, value in values.items() if value
    }


def _checked(name: str, value: str) -> str:
    """Return a value in its usual spelling."""
    option = f"--define {name}={printable(value)}"
    if name in _CHOICES:
        if value.lower() not in _CHOICES[name]:
            raise ArchiveError(f"{option}: use one of {', '.join(_CHOICES[name])}")
        return value.lower()
    if name in ("exchange", "calendar") and value != NONE:
        known = {*BY_NAME, *CRYPTO_EXCHANGES} if name == "exchange" else {*names(), ALWAYS}
        if value.upper() not in known:
            raise ArchiveError(f"{option}: no such {name}; {_choose(value.upper(), known)}")
        return of_exchange(value, "")[name].value if name == "exchange" else names().get(value.upper(), value)
    if name == "currency" and value not in (NONE, *SUBUNITS):
        value = value.upper()
    try:
        bounded(
            msgspec.convert(
                InstrumentDefinition(facts={name: InstrumentFact(value, "stated")}).settings({"id": "any"}), Instrument
            )
        )
    except ValueError, ArithmeticError, msgspec.ValidationError:
        raise ArchiveError(f"{option}: write {_FORMS.get(name, 'a positive number, such as 0.25')}") from None
    return value


def _choose(wrong: str, known: Collection[str]) -> str:
    close = get_close_matches(wrong, sorted(known), n=1, cutoff=0.5)
    return f"did you mean {close[0]}?" if close else "docs/data.md#check-an-instruments-definition lists them"
