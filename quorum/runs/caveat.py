"""A caveat as a record, and its sentence for the terminal, for Python and for a page.

Some caveats mean that a figure is probably wrong. A run with one of those is refused, unless the book confirms its code
in `replay.allow`. docs/results.md lists all codes.
"""

import json
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any, Literal, Self

import msgspec
import numpy as np
from msgspec.structs import replace

from quorum.display.choices import one_of
from quorum.display.formats import day
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError, QuorumError

Reader = Literal["terminal", "python", "page"]
CONFIRMABLE = {
    "look_ahead": "The strategy seems to know later prices, but does not.",
    "leverage": "The weights are meant to add up to several times the equity.",
    "split": "The price really moved by the ratio of a split.",
    "bad_prices": "The prices are as they were traded, although they look like errors or averages.",
    "volume": "Fills may be many times their bar's volume.",
    "units": "A tiny cost or stop is meant as written.",
    "unknown_close": "Days begin and end at midnight UTC, although the market pauses at another time.",
    "offset_bars": "Volatility and Sharpe ratio may be distorted by bars that end on different days.",
}
"""The codes that refuse a run, each with what a user states by confirming it."""
MANY_TIMES = 5
"""Multiple of a bar's volume that no market would have filled at that bar's prices."""
_OF_INSTRUMENT = "instruments."


class Remedy(msgspec.Struct, frozen=True, omit_defaults=True):
    """What to do about a caveat."""

    text: str
    """A clause, or a sentence if it begins with a capital; without a period. `{setting}` stands for the setting."""
    setting: str = ""
    """A path in the book, such as `venue.borrow_pct`, or `instruments.calendar` for the instrument concerned."""
    value: str = ""
    """The value to give the setting, if there is only one that helps."""
    for_frames: str = ""
    """The text for someone who has passed frames to `quorum.backtest`, and so imports nothing."""

    def spelled(self, reader: Reader) -> str:
        """Return the text, with the setting written as this reader would change it."""
        setting = self._as_keyword() if reader == "python" else self._as_path()
        return self.text.replace("{setting}", setting)

    def _as_path(self) -> str:
        path = self.setting
        if path.startswith(_OF_INSTRUMENT):
            path = f"the instrument's `{path.removeprefix(_OF_INSTRUMENT)}`"
        return f"{path} to `{self.value}`" if self.value else path

    def _as_keyword(self) -> str:
        section, _, name = self.setting.partition(".")
        value = self.value or "..."
        if value.isidentifier():
            value = json.dumps(value)
        if not name:
            return f"`{section}={value}`"
        if self.setting.startswith(_OF_INSTRUMENT):
            return f'`"{name}": {value}` in its dict in `instruments=`'
        return f'`{section}={{"{name}": {value}}}`'


def first_values(instrument: str, at: int) -> dict[str, str]:
    """Return the values of a finding that says where something happened first.

    Midnight belongs to the day that it ends.
    """
    return {"instrument": instrument, "day": day(at - 1)}


class Caveat(msgspec.Struct, frozen=True, omit_defaults=True):
    """Something to know before quoting a run's figures. `str` gives its sentence for the terminal."""

    code: str
    finding: str
    """What was found, without a period. It is stored, so that a run still reads well when the wording has changed."""
    values: dict[str, Any] = {}
    """The numbers and names in the finding."""
    remedy: Remedy | None = None
    is_confirmed: bool = False
    """Whether it would have refused the run, had the book not confirmed its code."""
    is_refusal: bool = False
    """Whether it has refused some rows of a sweep. A single run that is refused has no caveats to show."""

    @classmethod
    def of(cls, code: str, template: str, remedy: Remedy | str = "", /, **values: object) -> Self:
        """Build a caveat whose finding is `template`, formatted with the values."""
        plain = {name: each.item() if isinstance(each, np.generic) else each for name, each in sorted(values.items())}
        if isinstance(remedy, str):
            return cls(code, template.format(**plain), plain, Remedy(remedy) if remedy else None)
        return cls(code, template.format(**plain), plain, remedy)

    def __str__(self) -> str:
        return self.sentence("terminal")

    def sentence(self, reader: Reader) -> str:
        """Return the finding, and then the remedy or that the user has confirmed it."""
        if self.is_confirmed:
            return f"{self.finding}. You confirmed this with {_confirmation(self.code, reader)}."
        return f"{self.refusal(reader) if self.is_refusal else self.with_remedy(reader)}."

    def refusal(self, reader: Reader) -> str:
        """Return why the run is refused, with both ways out: the remedy, and how to confirm it."""
        way = _confirmation(self.code, reader)
        if reader == "terminal":  # not every command has the option
            way += f" (in a book, `replay.allow: [{self.code}]`)"
        return f"{self.with_remedy(reader)}, or run it as it is with {way}"

    def with_remedy(self, reader: Reader) -> str:
        """Return the finding and the remedy, without a period."""
        if self.remedy is None:
            return self.finding
        remedy = self.remedy.spelled(reader)
        return f"{self.finding}{'.' if remedy[:1].isupper() else ';'} {remedy}"

    def for_frames(self) -> Caveat:
        """Return the caveat for someone who has passed frames. Their symbols have no venue, and they import nothing."""
        remedy = self.remedy and replace(self.remedy, text=self.remedy.for_frames or self.remedy.text)
        return replace(self, finding=self.finding.replace("@file", ""), remedy=remedy)


def _confirmation(code: str, reader: Reader) -> str:
    return {"terminal": f"`--allow {code}`", "python": f'`allow=["{code}"]`', "page": f"`allow.{code}`"}[reader]


class CaveatSentence(str):
    """A caveat of a result: a sentence that also has the parts of its record.

    Attributes:
        code: The kind of caveat, such as `split`. docs/results.md lists them.
        values: The numbers and names in the sentence, as a dict.
        remedy: What to do about it; empty if there is nothing to do.
        is_confirmed: Whether the run would have been refused without `allow`.
    """

    __slots__ = ("code", "is_confirmed", "remedy", "values")
    code: str
    values: dict[str, Any]
    remedy: str
    is_confirmed: bool

    @classmethod
    def of(cls, caveat: Caveat) -> Self:
        """Render a caveat for Python."""
        sentence = cls(caveat.sentence("python"))
        sentence.code = caveat.code
        sentence.values = caveat.values
        sentence.remedy = caveat.remedy.spelled("python") if caveat.remedy else ""
        sentence.is_confirmed = caveat.is_confirmed
        return sentence


class RefusedRunError(QuorumError):
    """A backtest's figures would probably be wrong. The message names the remedy, and how to run it all the same."""

    def __init__(self, message: str, caveat: Caveat | None = None) -> None:
        """Create the error. `caveat` is None only while the error is unpickled."""
        super().__init__(message)
        self.caveat = caveat


def marked(book: Book, caveats: Iterable[Caveat]) -> list[Caveat]:
    """Return the caveats, and mark those that the book confirms."""
    return [replace(each, is_confirmed=True) if each.code in book.replay.allow else each for each in caveats]


def unconfirmed(book: Book, caveats: Iterable[Caveat]) -> Caveat | None:
    """Return the first caveat that refuses a run, because it needs a confirmation which the book does not give."""
    for code in book.replay.allow:
        one_of(CONFIRMABLE, code, "code to allow")
    return next((each for each in caveats if each.code in CONFIRMABLE and each.code not in book.replay.allow), None)


def refuse_unconfirmed(book: Book, caveats: Iterable[Caveat]) -> None:
    """Raise RefusedRunError if one of the caveats refuses a run of the book."""
    if refusal := unconfirmed(book, caveats):
        raise RefusedRunError(refusal.refusal("terminal"), refusal)


def with_allowed(settings: dict[str, Any], codes: Iterable[str] | None) -> dict[str, Any]:
    """Return a book's settings with more codes in `replay.allow`. Raises QuorumError for an unknown code."""
    if isinstance(codes, str):
        codes = [codes]
    if not isinstance(codes, Iterable | None):
        raise BookError(f'allow must be a list of codes, such as ["split"], not {codes!r}')
    added = [one_of(CONFIRMABLE, str(code), "code to allow") for code in codes or ()]
    replay = settings.get("replay") or {}
    own = replay.get("allow", ()) if isinstance(replay, dict) else None
    if not added or not isinstance(own, list | tuple):  # a wrong shape is refused when the book is built
        return settings
    return settings | {"replay": replay | {"allow": [*own, *(x for x in dict.fromkeys(added) if x not in own)]}}


@contextmanager
def refusals_for_python(*, has_frames: bool) -> Iterator[None]:
    """Word a refusal in the block for a caller in Python."""
    try:
        yield
    except RefusedRunError as error:
        if error.caveat:
            error.args = ((error.caveat.for_frames() if has_frames else error.caveat).refusal("python"),)
        raise
