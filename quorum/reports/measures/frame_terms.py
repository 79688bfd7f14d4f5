"""Rewords a run's caveats and notes for someone who has passed frames to `quorum.backtest`, and imported nothing."""

from __future__ import annotations

import re

_SETTING = re.compile(r"\b(set|raise|lower|remove|change) (venue|risk|execution|strategy)\.(\w+)(?: to `(\w+)`)?")
_OF_INSTRUMENT = re.compile(r"give the instrument (?:its )?`(\w+)(?:: (\w+))?`")
_REMEDIES = {
    "import the corporate actions": "pass adjusted prices, or bars with the column `Adj Close`",
    "import the delisting with its price": "end its bars with that price",
    "import the rest": "pass the rest",
    "import its prices": "add it to `bars`",
    "import that bar": "add that bar",
    "import bars with": "pass bars with",
    "import earlier data": "pass earlier bars",
    "correct the file": "correct the bars",
    "the imported file's": "the frame's",
    "`quorum import --define` corrects that": '`instruments=[{"id": ..., "lot_size": ...}]` and the like correct that',
}


def note_for_frames(text: str) -> str:
    """Return a sentence with its advice in Python's spelling: `venue={"borrow_pct": ...}` for venue.borrow_pct."""
    for of_files, of_frames in _REMEDIES.items():
        text = text.replace(of_files, of_frames)
    text = _SETTING.sub(_as_keyword, text)
    return _OF_INSTRUMENT.sub(lambda found: f"add `{_item(*found.groups())}` to its dict in `instruments=`", text)


def caveat_for_frames(text: str) -> str:
    """Return a sentence like `note_for_frames`, with bare symbols. The venue `file` is not the user's own."""
    return re.sub(r"@file\b", "", note_for_frames(text))


def _as_keyword(found: re.Match[str]) -> str:
    verb, section, name, value = found.groups()
    return f"{verb} `{section}={{{_item(name, value)}}}`"


def _item(name: str, value: str | None) -> str:
    return f'"{name}": "{value}"' if value else f'"{name}": ...'
