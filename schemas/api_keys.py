"""Recognizes API keys in text and in source code: by their provider's prefix, or by the name that they are given.

A false alarm refuses an honest book. So a hash, an address on a chain, a variable's name and a placeholder are no keys.
"""

import re
from collections.abc import Collection, Iterator
from typing import NamedTuple

SHORTEST_KEY = 12
_PREFIXES = (
    "sk-|sk_live_|xai-|gsk_|pplx-|csk-|nvapi-|tvly-|hf_|r8_|fw_|db-|AIza|ABSK|gh[pousr]_|github_pat_|glpat-|xox[abprs]-"
)
_BY_FORM = re.compile(
    rf"(?<![A-Za-z0-9_-])(?:(?:{_PREFIXES})[A-Za-z0-9_-]{{20,}}"
    r"|(?:AKIA|ASIA)[A-Z0-9]{16}(?![A-Za-z0-9])"  # AWS
    r"|A{19,22}[B-Za-z0-9%][A-Za-z0-9%]{60,}"  # X
    r"|eyJ[\w-]{10,}\.eyJ[\w-]{10,}\.[\w-]{20,}"  # a JSON Web Token
    r"|(?<=Bearer )[\w.~+/=-]{20,}"
    r"|(?:bot)?\d{8,10}:AA[\w-]{33}"  # Telegram
    r"|(?:hooks\.slack\.com/services|discord(?:app)?\.com/api/webhooks)/[\w/-]{30,}"
    r"|-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----(?:[\s\"']|\\n){0,99}[A-Za-z0-9+/]{40}(?:[A-Za-z0-9+/=\s\"']|\\n)*)"
)
_BY_NAME = (
    # An assignment, a keyword, an item of a dict, or the default in `os.environ.get("NAME", "...")`.
    re.compile(
        r"(?<![\w-])(?P<name>[A-Za-z_][\w-]{0,60}+)(?:[\"']\]?\s*[:=]|[\"'],|\s*(?::\s*[\w\[\]| ]{1,30})?=|:)"
        r"[\s(]{0,40}[rb]?[\"']{1,3}(?P<value>[^\s\"']{12,})[\"']"
    ),
    re.compile(r"[?&](?P<name>[\w-]{1,60})=(?P<value>[\w.-]{12,})"),
)
_IN_URL = re.compile(r"://[\w.-]*:(?P<value>[^\s\"'@/]{12,})@")
_SERVICES = "openai|anthropic|gemini|alpaca|binance|bybit|coinbase|kraken|okx|fred|finnhub|polygon|tiingo|newsapi"
_SECRET_NAME = re.compile(
    rf"(?:(?:api|access|secret|private|license|auth|bearer|bot|refresh|{_SERVICES})[_-]?(?:key|token)"
    r"|secret|authorization|(?P<chosen>password|passwd|passphrase))$",
    re.IGNORECASE,
)
_AMBIGUOUS_NAME = re.compile(r"(?<!public_)(?<!cache_)(?<![a-z])(?:key|token)$", re.IGNORECASE)
"""Also names the key of a dict, or a coin."""
_HASH_OR_ADDRESS = re.compile(r"(?:0x|sha\d+:)?[0-9a-fA-F-]+|[1-9A-HJ-NP-Za-km-z]{43,44}")
_STAND_IN = re.compile(r"(?i:your|example|placeholder|change_?me|xxxx)|[{<$*]|%s|^[A-Z]+$|^[A-Z0-9]+(_[A-Z0-9]+)+$")
"""A placeholder, or the name of an environment variable."""
_LONG_WORD = re.compile(rf"[A-Za-z0-9]{{{SHORTEST_KEY},}}")
_PLAIN_WORD = re.compile(r"(?:[A-Z]?[a-z]{2,}|[A-Z]{2,}){1,6}+\d*+[a-z]?|\d+(?:T\d+Z?)?")
"""Words that a person has joined, perhaps with a number at the end, or a time."""


class FoundKey(NamedTuple):
    """An API key in a text."""

    value: str
    start: int


def keys_in_text(text: str, own_keys: Collection[str] = ()) -> Iterator[FoundKey]:
    """Yield the API keys in a text or in source code. `own_keys` are known to be keys, whatever their form."""
    if len(text) < SHORTEST_KEY:
        return
    yield from (FoundKey(key, text.index(key)) for key in own_keys if key in text)
    for match in _BY_FORM.finditer(text):
        if _is_random(match[0]):
            yield FoundKey(match[0], match.start())
    for pattern in _BY_NAME:
        for match in pattern.finditer(text):
            if is_key(match["name"], match["value"]):
                yield FoundKey(match["value"], match.start("value"))
    for match in _IN_URL.finditer(text):
        if is_key("password", match["value"]):
            yield FoundKey(match["value"], match.start("value"))


def is_key(name: str, value: str) -> bool:
    """Return whether the value of a constant or a setting is a key, judged by its name."""
    if len(value) < SHORTEST_KEY or " " in value:
        return False
    if secret_name := _SECRET_NAME.search(name):
        is_password = bool(secret_name["chosen"] and re.search(r"\d", value))  # a person's choice need not be random
        is_path = value.startswith(("/", "~", ".")) and "." in value
        return (is_password or bool(_LONG_WORD.search(value))) and not (is_path or _STAND_IN.search(value))
    if _AMBIGUOUS_NAME.search(name):
        return _is_random(value) and not (_HASH_OR_ADDRESS.fullmatch(value) or re.search("[.:@{]", value))
    return False


def _is_random(value: str) -> bool:
    """Return whether a value has a long run of letters and digits that no person would write."""
    words = _LONG_WORD.findall(value)
    return "EXAMPLE" not in value and any(not _PLAIN_WORD.fullmatch(word) for word in words)
