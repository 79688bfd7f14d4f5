"""Reduces a company's press release to what it reports, without the letterhead that it begins with."""

import re

from quorum.connectors.html_text import plain_text

FEWEST_PROSE_WORDS = 10
_BLOCK_END = re.compile(r"</(?:p|div|tr|li|h[1-6])>|<br\b[^>]{0,200}>", re.IGNORECASE)
_LETTERHEAD = re.compile(
    r"\w@\w|\bwww\.|https?://|\d{3}\W{1,2}\d{4}\b|\b(?:tel|telephone|phone|fax|e-?mail|contacts?|suite|box)\b"
    r"|^(?:exhibit|ex-)|\bfor immediate release\b|\bforward.looking\b",
    re.IGNORECASE,
)
"""Addresses, contacts and legal notices."""
_REPORTS = re.compile(
    r"\b(?:announce[sd]|report(?:s|ed)|declare[sd]|raises|lowers)\b|[$€£] ?\d|\d ?(?:%|percent\b)", re.IGNORECASE
)


def release_text(markup: str) -> str:
    """Return the text of a press release in HTML or plain text, from its headline and its first paragraph on.

    Of the lines before that paragraph, only those that announce something or state a figure are kept.
    """
    blocks = _BLOCK_END.split(markup) if _BLOCK_END.search(markup) else re.split(r"\n\s*\n", markup)
    lines = [line for line in map(plain_text, blocks) if line]

    headlines: list[str] = []
    for number, line in enumerate(lines):
        reports = _REPORTS.search(line) is not None
        is_letterhead = _LETTERHEAD.search(line) is not None
        is_prose = len([word for word in line.split() if word.islower()]) >= FEWEST_PROSE_WORDS
        if is_prose and (reports or not is_letterhead):
            return " ".join([*headlines, *lines[number:]])
        if reports and not is_letterhead:
            headlines.append(line)

    # A release may consist of a table or of slides.
    return " ".join(line for line in lines if _REPORTS.search(line) or not _LETTERHEAD.search(line))
