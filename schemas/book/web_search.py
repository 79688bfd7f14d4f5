"""Recognizes a model that searches the web. In a backtest, it can read what happened next."""

import re
from collections.abc import Iterator

from quorum.schemas.book.book import Book
from quorum.schemas.book.voters import ModelSettings

_MODEL = re.compile(r":online\b|\b(search|deep-research|sonar|compound)\b|-online$", re.IGNORECASE)
_FIELD = re.compile(
    r"(?<!re)(?<!beam_)(?<!disable_)search|grounding|url_?context|web_?(access|fetch)|mcp_?servers", re.IGNORECASE
)
_PLUGIN = re.compile(r"web([-_]search.*)?")
_OFF: tuple[object, ...] = (None, False, "off", "disabled", [])


def web_searches(book: Book) -> dict[str, str]:
    """Return the book's models that search the web, as {model name: the setting that turns its search on}.

    Models that a voter calls through `uses` are included.
    """
    called = (each for name in book.asked for each in (name, *book.models[name].uses))
    return {name: setting for name in called if (setting := _setting(book.models[name]))}


def searches_web(book: Book, voter: str) -> bool:
    """Return whether a voter, or a model that it uses, searches the web."""
    return any(_setting(book.models[name]) for name in (voter, *book.models[voter].uses) if name in book.models)


def is_searching(model: ModelSettings) -> bool:
    """Return whether a model searches the web."""
    return bool(_setting(model))


def _setting(model: ModelSettings) -> str:
    if model.extra_body.get("disable_search") is True and "sonar" in model.model_id:
        return ""
    return "model_id" if _MODEL.search(model.model_id) else next(_paths(model.extra_body, "extra_body"), "")


def _paths(value: object, path: str) -> Iterator[str]:
    """Yield the paths of the fields that turn a search on."""
    if isinstance(value, list):
        for each in value:
            yield from _paths(each, path)
    elif isinstance(value, dict) and _is_on(value):
        for name, inner in value.items():
            if _FIELD.search(str(name)) and _is_on(inner):
                yield f"{path}.{name}"
            yield from _paths(inner, f"{path}.{name}")
    elif isinstance(value, str) and _PLUGIN.fullmatch(value):
        yield path


def _is_on(value: object) -> bool:
    if isinstance(value, dict):
        return all(value.get(switch, True) not in _OFF for switch in ("enable", "enabled", "mode"))
    return value not in _OFF
