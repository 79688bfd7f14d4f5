"""Advice for errors in a strategy that come from the habits of other engines."""

import re
from difflib import get_close_matches

import quorum
from quorum.connectors.extras import install_command
from quorum.series.define import Bar

PORTING = "a class of another engine does not run here; docs/strategies.md shows how it becomes a function"
_OTHER_ENGINES = ("backtesting", "backtrader", "freqtrade", "lumibot", "nautilus_trader", "zipline")
_FRAME_HABITS = {
    r"'float' object (is not subscriptable|has no attribute '(iloc|shift|rolling|mean|values)')": (
        "a price or an indicator is one number, that of this bar; for earlier bars, import `history` from `quorum`,"
        " add the parameter `past=history(200)`, and write `past.close[-20:].mean()` or `past.frame()`"
    ),
    r"'numpy.ndarray' object has no attribute '(iloc|shift|rolling|ewm|diff|pct_change|values)'": (
        "the columns of a history are NumPy arrays; `past.frame()` returns it as a data frame"
    ),
    r"tuple indices must be integers or slices, not str": "a bar is not a data frame; write its fields as `bar.close`",
}
"""Python's messages for code that expects pandas, with the advice."""


def advice_on(error: BaseException) -> str:
    """Return what to do about an error that a user's file has raised, or an empty string if that is not known."""
    if isinstance(error, ModuleNotFoundError):
        is_engine = (error.name or "").partition(".")[0] in _OTHER_ENGINES
        return PORTING if is_engine else f"if it is a library, run {install_command('ITS_PACKAGE')}"

    if isinstance(error, ImportError):
        return _on_wrong_import(error)
    if isinstance(error, NameError):
        return _on_undefined(str(error.name))
    if isinstance(error, AttributeError) and isinstance(error.obj, Bar):
        close = get_close_matches(str(error.name).lower(), Bar._fields, n=1)
        return f"did you mean bar.{close[0]}?" if close else f"a bar has {', '.join(Bar._fields)}"

    if not isinstance(error, TypeError | AttributeError):
        return ""
    return next((advice for message, advice in _FRAME_HABITS.items() if re.match(message, str(error))), "")


def _on_wrong_import(error: ImportError) -> str:
    found = re.match(r"cannot import name '(\w+)' from 'quorum", str(error))
    if found and (advice := _how_to_import(found[1])):
        return advice
    if error.name == "quorum.indicators":
        return "the names of indicators are in lower case, and `quorum strategy list` shows them"
    return ""


def _on_undefined(name: str) -> str:
    if name == "bar":
        return "an indicator in a default reads the bars by itself, as in `strength=rsi(14)`"
    return f"did you mean bar.{name}?" if name in Bar._fields else _how_to_import(name)


def _how_to_import(name: str) -> str:
    """Return advice with the import of one of Quorum's public names, or an empty string for any other name."""
    from quorum import indicators  # noqa: PLC0415 - only an error needs all of them

    for module, names in ("quorum", dir(quorum)), ("quorum.indicators", indicators.__all__):
        if name in names:
            return f"for Quorum's `{name}`, write `from {module} import {name}`"
    return ""
