"""Turns a book's file or dict, and a caller's changes, into the settings that a BOOK.yaml would contain."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from os import PathLike, fspath
from pathlib import Path
from typing import Any

import numpy as np

from quorum.books.consent import agreed_in, limits_in, with_consent
from quorum.books.files import read_settings
from quorum.books.universe import with_archive
from quorum.schemas.book.code import Code
from quorum.schemas.book.idle import after_change
from quorum.schemas.book.parse import with_values
from quorum.schemas.errors import BookError
from quorum.strategies.host.loading import code_of

Location = str | PathLike[str]
BookLike = Location | Mapping[str, Any]
VOTING = ("analysts", "consensus", "rollout", "models", "budget")
"""Sections of a book that are about votes."""
IN_PYTHON = Path("book")
"""Stands for the file of a book that is a dict: errors name it, and its folder is the working directory."""
LARGEST_COST = 0.01
"""A larger number is hardly a fraction of an order's value, and may be a percentage or an amount."""


def changed_settings(
    book: object, rule: object, params: object, changes: Mapping[str, object], archive: Location | None = None
) -> tuple[dict[str, Any], Path]:
    """Return a book's settings with the changes applied, and the path of its file. Raises BookError.

    A change is named like a top-level setting or is a path, such as `risk.order_pct`. Paths are applied last.
    """
    if isinstance(book, Mapping):
        data = plain(book)
        path = IN_PYTHON
        agreed = limits_in(data)
    elif isinstance(book, str | PathLike):
        data = read_settings(Path(book))
        path = Path(book)
        agreed = agreed_in(data)
    else:
        raise BookError(f"a book is the path of a BOOK.yaml or a dict of its settings, not {type(book).__name__}")
    if changes.get("models") == {} and data.get("models"):
        raise BookError(
            'models={} removes nothing, because dicts are merged; use analysts={"models": []} to ask nobody'
        )
    stated = set(paths_in(changes))
    if rule is not None and "strategy.rule" in stated:
        raise BookError("strategy.rule would replace `rule`, `signal` or `weights`; pass only one of them")
    for place in paths_in({"strategy.with": params}) if isinstance(params, Mapping) else ():
        if place in stated:
            raise BookError(f"{place} is also in `params`; keep one")
    if rule is not None:
        data = with_values(data, {"strategy.rule": _rule_setting(rule, data, path.parent)})
    if params is not None:
        data = after_change(_merged(data, {"strategy": {"with": plain(params)}}), ["strategy.with"])
    sections = {name: value for name, value in changes.items() if "." not in name and name != "instruments"}
    listed = {name: value for name, value in changes.items() if name == "instruments"}
    paths = listed | {name: value for name, value in changes.items() if "." in name}
    data = after_change(_merged(data, plain(sections)), paths_in(sections))
    data = with_consent(with_values(data, plain(paths)), [*agreed, *limits_in(changes)])
    return with_archive(data, path.parent, archive), path


@contextmanager
def keyword_hints(changes: Mapping[str, object]) -> Iterator[None]:
    """If an error in the block suggests a setting for one of these keywords, add how a call passes that setting."""
    try:
        yield
    except BookError as error:
        keyword = error.facts.get("setting", "")
        meant = [path.split(".") for path in error.facts.get("meant", ())]
        if keyword in changes and "." not in keyword:
            match meant:
                case [[section, name]]:
                    error.reworded(f"{error} Pass it as {_as_keyword(section, name, changes[keyword])}.")
        raise


def _as_keyword(section: str, name: str, value: object) -> str:
    """Return the keyword argument for a setting. Other engines take a cost as a fraction, which is converted."""
    if name.endswith("_bps") and isinstance(value, float) and 0 < value <= LARGEST_COST:
        return f'{section}={{"{name}": {value * 10_000:g}}} for {value * 100:g} %'
    return f'{section}={{"{name}": ...}}'


def without_votes(settings: dict[str, Any], rule: Code | str) -> dict[str, Any]:
    """Return a book's settings with this rule, without its voters and without the parameters of its own rule."""
    kept = {name: each for name, each in settings.items() if name not in VOTING}
    strategy = kept.get("strategy", {})
    if not isinstance(strategy, dict):  # refused when the book is built
        return kept
    own = {name: each for name, each in strategy.items() if name != "with"}
    return after_change(
        kept | {"strategy": own | {"mode": "advisory", "rule": rule}},
        ["analysts.models", "strategy.mode", "strategy.rule"],
    )


def _rule_setting(rule: object, data: dict[str, Any], folder: Path) -> Code | str:
    """Return the argument `rule` as a book states it. A file is relative to the working directory, not to the book."""
    if callable(rule):
        return code_of(rule)
    if not isinstance(rule, str | PathLike):
        raise BookError("rule must be a function, a .py file, or a rule of the library")
    name = str(fspath(rule))
    if not name.endswith(".py"):
        return name
    match data:
        case {"strategy": {"rule": str(stated)}} if (folder / stated).resolve() == Path(name).resolve():
            return stated
    return str(Path(name).resolve())


def _merged(old: Any, new: Any) -> Any:
    if isinstance(old, dict) and isinstance(new, dict):
        return old | {name: _merged(old.get(name), value) for name, value in new.items()}
    return new


def paths_in(settings: Mapping[str, object]) -> Iterator[str]:
    """Yield the dotted path of each value in nested settings."""
    for name, value in settings.items():
        if isinstance(value, Mapping) and value:
            yield from (f"{name}.{path}" for path in paths_in(value))
        else:
            yield str(name)


def plain(value: Any) -> Any:
    """Return a copy of a value in the types of YAML. A `Path` becomes absolute, so it is not relative to the book."""
    if isinstance(value, Mapping):
        return {name: plain(inner) for name, inner in value.items()}
    if isinstance(value, list | tuple):
        return [plain(inner) for inner in value]
    if isinstance(value, np.generic | np.ndarray):
        return value.tolist()
    return str(Path(value).absolute()) if isinstance(value, PathLike) else value
