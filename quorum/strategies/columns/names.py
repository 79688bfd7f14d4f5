"""The column names that a vectorized strategy may return, and their likely misspellings."""

import re
from collections.abc import Collection
from difflib import get_close_matches

POSITIONS = "position", "signal"
FLAGS = "enter_long", "exit_long", "enter_short", "exit_short"
SIGNALS = "position", *FLAGS
"""The columns of an answer that say what to hold. They are NaN until the function has a signal."""
VECTORBT = "entries", "exits", "short_entries", "short_exits"
LEVELS = "stop", "take_profit", "stop_pct", "take_profit_pct", "trail_pct"
PRICE_LEVELS = "stop", "take_profit", "trail_price"
FRACTIONS = {"sl_stop": ("stop_pct", 100), "tp_stop": ("take_profit_pct", 100), "stoploss": ("stop_pct", -100)}
"""The levels of vectorbt and freqtrade, each with ours and the factor that leads to it."""
TERMS = *LEVELS, *FRACTIONS, "trail_price", "sl_trail", "size"
SIMILAR = 0.86
"""`exit_lng` is more similar than this to `exit_long`, and `top` is less similar to `stop`."""
_LOOK_ALIKES = (
    (
        "(sl|stop_?loss)(_pct|_price)?|stop_price",
        ("stop", "stop_pct", "sl_stop", "stoploss"),
        "`stop` for a price, `stop_pct` for percent or `sl_stop` for a fraction",
    ),
    (
        "(tp|target|take_?profit)_(pct|price)|profit_target|minimal_roi",
        ("take_profit", "take_profit_pct", "tp_stop"),
        "`take_profit` for a price, `take_profit_pct` for percent or `tp_stop` for a fraction",
    ),
    (
        "(trail|trailing|tsl)_stop.*",
        ("stop", "trail_pct", "trail_price", "sl_trail"),
        "`trail_pct` for percent or `trail_price` for a price",
    ),
)
"""Common names whose unit is unclear, the columns that they may have helped to compute, and what to write."""


def meant_by(name: str, read: Collection[str], flags: tuple[str, ...]) -> str:
    """Suggest the right name for an unknown column in a strategy's output, unless that name is already among those
    `read`.
    """
    for pattern, known, advice in _LOOK_ALIKES:
        if re.fullmatch(pattern, name):
            return "" if any(each in read for each in known) else advice
    spellings = {each: each for each in TERMS}
    if flags:
        spellings |= dict(zip(FLAGS + VECTORBT, 2 * flags, strict=True))
    for similar in get_close_matches(name, spellings, 1, SIMILAR):
        return "" if spellings[similar] in read else f"`{spellings[similar]}`"
    never_exits = flags and not any(each in read for each in flags[1::2])
    return f"`{flags[1]}`" if never_exits and re.search("exit|^sell", name) else ""
