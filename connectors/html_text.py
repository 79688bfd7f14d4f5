"""Reduces HTML from outside to its text."""

import html
import re

from quorum.schemas.fields import MAX_TEXT_CHARS

_MAX_HTML_CHARS = 10 * MAX_TEXT_CHARS
_SPACES = re.compile(r"\s+")
_TAG_NAME = re.compile(r"/?[a-zA-Z][a-zA-Z0-9]*")
_HIDDEN_ELEMENTS = ("script", "style", "template")
"""Elements whose content is not displayed."""


def plain_text(markup: str) -> str:
    """Return the text of an HTML fragment, without tags, comments, scripts and styles, with entities resolved and
    whitespace collapsed.

    The first 200,000 characters are read in one pass, so the time is linear in the length. The standard library's
    parser takes 22 s for 50 KB of `<a `.
    """
    markup = markup[:_MAX_HTML_CHARS]
    parts: list[str] = []
    at = 0
    last = markup.rfind(">")
    while (start := markup.find("<", at)) >= 0:
        parts.append(markup[at:start])
        at = _after_tag(markup, start) if start < last else start + 1
        parts.append(" " if at > start + 1 else "<")
    parts.append(markup[at:])
    return _SPACES.sub(" ", html.unescape("".join(parts))).strip()


def _after_tag(markup: str, start: int) -> int:
    """Return the end of the tag at `start`, including the content of elements that are not displayed. If it is not a
    tag, return the position after `<`.
    """
    if markup.startswith("<!--", start):
        return _end_of(markup, "-->", start + 4)
    name = _TAG_NAME.match(markup, start + 1)
    if not name and markup[start + 1 : start + 2] not in ("!", "?"):
        return start + 1
    end = _end_of(markup, ">", start + 1)
    if name and name[0].lower() in _HIDDEN_ELEMENTS:
        close = re.compile(rf"</{name[0]}\b", re.IGNORECASE).search(markup, end)
        return _end_of(markup, ">", close.start()) if close else len(markup)
    return end


def _end_of(markup: str, mark: str, start: int) -> int:
    found = markup.find(mark, start)
    return found + len(mark) if found >= 0 else len(markup)
