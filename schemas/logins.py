"""Finds and hides logins: an API key, a user or password before the host of a URL, or a secret in its query."""

import re

from quorum.schemas.api_keys import keys_in_text

HIDDEN = "***"
_USER = re.compile(
    r"(?P<before>(?<=[A-Za-z0-9]{2}):/{1,2})"  # a Path keeps only one of the slashes
    r"(?!\[?USER\b)"  # how help texts write the form of an address
    r"(?:[^\s/?#]*|[^\s/?#:@\[]*:(?!\d+[/?#]|/)\S{0,200})"  # a password may contain /, ? or #
    r"(?=@)"
)
_BARE_USER = re.compile(r"^[^\s/:@]+:[^\s/@]+(?=@(localhost|[\w-]+(\.[\w-]+)+)(:\d+)?/)")
"""An address that lacks its scheme. Its host and path tell it from an instrument such as `NASDAQ:AAPL@tv`."""
_PARAMETERS = r"key|token|secret|password|passwd|pwd|pass|signature|sig|auth|authorization|credentials?|jwt"
_QUERY = re.compile(
    rf"(?P<before>[?&#;](?:[\w.%-]{{0,60}}(?:{_PARAMETERS})=|code=(?=[^\s&]{{20}})))"  # `code`: Azure Functions
    r"[^\s&#<{$][^\s&#]*",  # <, { and $ begin a placeholder
    re.IGNORECASE,
)


def without_logins(text: str) -> str:
    """Return a text in which `***` stands for every API key, and for every login in a URL."""
    text = _without_logins_in_urls(text)
    for key in list(keys_in_text(text)):
        text = text.replace(key.value, HIDDEN)
    return text


def _without_logins_in_urls(text: str) -> str:
    if "@" in text:
        text = _BARE_USER.sub(HIDDEN, _USER.sub(rf"\g<before>{HIDDEN}", text))
    return _QUERY.sub(rf"\g<before>{HIDDEN}", text) if "=" in text and "/" in text else text


def has_login(text: str) -> bool:
    """Return whether a text contains a URL with a login. One that is already hidden does not count."""
    return _without_logins_in_urls(text) != text
