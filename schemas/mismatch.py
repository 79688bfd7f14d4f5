"""Reads the errors of msgspec, which has one class for all of them and says the rest only in its sentence."""

import re
from typing import NamedTuple

import msgspec

_PLACE = re.compile(r" - at (?P<key>`key` in )?`\$\.?(?P<place>.*)`$", re.DOTALL)
_KINDS = {
    "unknown_field": re.compile(r"Object contains unknown field `(?P<name>.*)`$", re.DOTALL),
    "missing_field": re.compile(r"Object missing required field `(?P<name>.+)`$"),
    "invalid_choice": re.compile(r"Invalid enum value (?P<given>.+)$"),
    "not_a_number": re.compile(r"Invalid decimal string|Expected `(?:int|float|decimal)(?: \| null)?`, got `str`"),
    "wrong_type": re.compile(r"Expected `(?P<expected>\w+)[^`]*`, got `(?P<found>\w+)`$"),
    "too_many": re.compile(r"Expected `array` of length <= (?P<limit>\d+)"),
    "wrong_pattern": re.compile(r"Expected `str` matching regex (?P<pattern>.+)$"),
}
"""The first that matches counts. The named groups are its facts."""


class Mismatch(NamedTuple):
    """How a value differs from its declared type, and where it is."""

    code: str
    facts: dict[str, str]
    problem: str
    """In msgspec's words, without the place."""
    place: str
    """A path such as `instruments[0].id`, in which `[...]` stands for any name; empty for the whole."""
    is_name: bool
    """Whether a name in the map at `place` is wrong, and not a value."""

    @classmethod
    def of(cls, error: msgspec.ValidationError) -> Mismatch:
        """Return what an error of msgspec says."""
        problem = str(error)
        place = ""
        is_name = False
        if located := _PLACE.search(problem):
            problem = problem[: located.start()]
            place = located["place"]
            is_name = bool(located["key"])

        for code, pattern in _KINDS.items():
            if found := pattern.match(problem):
                return cls(code, found.groupdict(), problem, place, is_name)
        return cls("invalid_value", {}, problem, place, is_name)

    @property
    def sentence(self) -> str:
        """The problem and its place, as a user's file names that."""
        if not self.place:
            return self.problem
        return f"{self.problem}, at {'a name in ' if self.is_name else ''}`{self.place}`"
