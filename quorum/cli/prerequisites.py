"""Names every package and key that a command lacks, at once and before it does any work."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from quorum.connectors.extras import not_installed
from quorum.schemas.errors import BookError, QuorumError, SecretError

if TYPE_CHECKING:
    from quorum.schemas.book.book import Book, ModelSettings

_TELLING_MODULES = {
    "live": ("ccxt", "aiohttp", "prometheus_client"),
    "kafka": ("confluent_kafka", "faust"),
    "models": ("genai_prices", "openai"),
}
"""An extra counts as installed if these are. A lock file may leave out its other modules on purpose."""


def require_installed(extra: Literal["live", "kafka"], models: Mapping[str, ModelSettings]) -> None:
    """Raise QuorumError unless an extra is installed, and with it whatever these models need.

    The error also names the models' missing keys. If no package is missing, the models' clients report those.
    """
    extras = [extra, "models"] if any(model.is_hosted for model in models.values()) else [extra]
    missing = [module for each in extras for module in _TELLING_MODULES[each] if not _is_installed(module)]
    if not missing:
        return

    if extras == ["live", "models"]:
        extras = ["models"]  # it contains the other
    raise QuorumError("; ".join([*_missing_keys(models), not_installed(missing[0], ",".join(extras))]))


def models_of_books(books: Sequence[Book]) -> dict[str, ModelSettings]:
    """Return the models that some books ask, by name."""
    return {name: book.models[name] for book in books for name in book.asked}


def models_of_options(options: Sequence[str]) -> dict[str, ModelSettings]:
    """Return the hosted models among some values of `--model`, by name. Raises BookError if a value names no model."""
    from quorum.schemas.book.voters import HOSTED, ModelSettings
    from quorum.storage.book.model_option import model_named

    named = (model_named(each, Path.cwd()) for each in options)
    return {name: ModelSettings(**model) for name, model in named if model["kind"] in HOSTED}


def _is_installed(module: str) -> bool:
    # Faust replaces its own module with one that `find_spec` raises an error for.
    return bool(sys.modules.get(module) or find_spec(module))


def _missing_keys(models: Mapping[str, ModelSettings]) -> Iterator[str]:
    from quorum.connectors.models.keys import address_of
    from quorum.schemas.book.voters import KEYED

    for name, model in models.items():
        try:
            if model.kind in KEYED:
                address_of(model)
        except (BookError, SecretError) as error:
            yield f"{name}: {error}"
