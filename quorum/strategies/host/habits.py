"""Advice for errors in a strategy that come from the habits of other engines."""

from __future__ import annotations

import re
from difflib import get_close_matches

from quorum.connectors.extras import install_command
from quorum.series.define import Bar

PORTING = "a class of another engine does not run here; docs/guides/porting.md shows how it becomes a function"
_OTHER_ENGINES = ("backtesting", "backtrader", "freqtrade", "lumibot", "nautilus_trader", "zipline")
_FRAME_HABITS = {
    r"'float' object (is not subscriptable|has no attribute '(iloc|shift|rolling|mean|values)')": (
        "a price or an indicator is one number, that of this bar; for earlier bars, add `past=history(200)`"
    ),
    r"tuple indices must be integers or slices, not str": "a bar is not a data frame; write its fields as `bar.close`",
}
"""Python's messages for code that expects pandas, with the advice."""


def advice_on(error: BaseException) -> str:
    """Return what to do about an error that a user's file has raised, or an empty string if that is not known."""
    if isinstance(error, ModuleNotFoundError):
        is_engine = (error.name or "").partition(".")[0] in _OTHER_ENGINES
        return PORTING if is_engine else f"if it is a library, run {install_command('ITS_PACKAGE')}"

    if isinstance(error, ImportError) and error.name == "quorum.indicators":
        return "the names of indicators are in lower case, and `quorum strategy list` shows them"
    if isinstance(error, NameError) and error.name == "bar":
        return "an indicator in a default reads the bars by itself, as in `strength=rsi(14)`"
    if isinstance(error, AttributeError) and isinstance(error.obj, Bar):
        close = get_close_matches(str(error.name).lower(), Bar._fields, n=1)
        return f"did you mean bar.{close[0]}?" if close else f"a bar has {', '.join(Bar._fields)}"

    if not isinstance(error, TypeError | AttributeError):
        return ""
    return next((advice for message, advice in _FRAME_HABITS.items() if re.match(message, str(error))), "")
