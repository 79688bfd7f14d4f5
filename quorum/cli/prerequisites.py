"""Names every package and key that a command lacks, at once and before it does any work."""

import sys
from collections.abc import Iterator, Mapping, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from quorum.connectors.extras import missing_package
from quorum.schemas.errors import ArchiveError, BookError, QuorumError, SecretError

if TYPE_CHECKING:
    from quorum.schemas.book.book import Book, ModelSettings

_TELLING_MODULES = {
    "live": ("ccxt", "aiohttp", "prometheus_client"),
    "kafka": ("confluent_kafka", "faust"),
    "models": ("genai_prices", "openai"),
}
"""An extra counts as installed if these are. A lock file may leave out its other modules on purpose."""
_STOCK_MODULES = {"yahoo": "yfinance", "alpaca": "alpaca"}
"""For each source of stock prices, the module that downloads them."""


def require_installed(
    extra: Literal["live", "kafka"], models: Mapping[str, ModelSettings], modules: Sequence[str] = ()
) -> None:
    """Raise QuorumError unless an extra is installed, and with it whatever these models need.

    `modules` are further modules of the extra that this run needs. The error also names the models' missing keys. If
    no package is missing, the models' clients report those.
    """
    extras = [extra, "models"] if any(model.is_hosted for model in models.values()) else [extra]
    telling = [module for each in extras for module in _TELLING_MODULES[each]]
    missing = [module for module in [*telling, *modules] if not _is_installed(module)]
    if not missing:
        return

    if extras == ["live", "models"]:
        extras = ["models"]  # it contains the other
    about_keys = "".join(f"{sentence}; " for sentence in _missing_keys(models))
    raise missing_package(QuorumError, missing[0], ",".join(extras), before=about_keys)


def models_of_books(books: Sequence[Book]) -> dict[str, ModelSettings]:
    """Return the models that some books ask, by name."""
    return {name: book.models[name] for book in books for name in book.asked}


def models_of_options(options: Sequence[str]) -> dict[str, ModelSettings]:
    """Return the hosted models among some values of `--model`, by name. Raises BookError if a value names no model."""
    from quorum.books.model_option import model_named
    from quorum.schemas.book.voters import HOSTED, ModelSettings

    named = (model_named(each, Path.cwd()) for each in options)
    return {name: ModelSettings(**model) for name, model in named if model["kind"] in HOSTED}


def modules_of_tickers(tickers: Sequence[str]) -> list[str]:
    """Return the modules that download the stocks among some tickers."""
    from quorum.importers.downloads.ticker import parse_ticker

    modules = []
    for text in tickers:
        try:
            ticker = parse_ticker(text)
        except ArchiveError:
            continue  # the command reports it
        if not ticker.is_coin:
            modules.append(_STOCK_MODULES[ticker.venue])
    return modules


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
