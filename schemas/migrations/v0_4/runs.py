"""Runs up to 0.4.0, which stored only the sentences of their caveats."""

_CODE_OF_PHRASE = {
    "Partial: ": "partial",
    "No trade was made": "no_trade",
    "stopped trading": "stopped",
    "The account owes": "debt",
    "equity was below zero": "debt",
    "The venue closed": "forced_close",
    "With pessimistic fills": "pessimistic",
    "is optimistic": "same_close",
    "lessons.avoid": "lessons",
    "means something only if": "predictions",
    "may remember": "cutoff",
    "searches the web": "web_search",
    "looks ahead": "look_ahead",
    "can look ahead": "look_ahead",
    "times the equity; for 60 %": "leverage",
    "but counts as weights": "leverage",
    "the price jumps": "split",
    "a tenth of their bar's volume": "volume",
    "the bars close on other days": "offset_bars",
    "The unit is basis points": "units",
    "write stop_pct=3": "units",
    "for 3 %, write 3": "units",
}
"""Only the codes that decide where a caveat is shown, or what a what-if need not ask."""


def code_of_caveat(sentence: str) -> str:
    """Return the code of the caveat that was stored as this sentence."""
    return next((code for phrase, code in _CODE_OF_PHRASE.items() if phrase in sentence), "other")
