"""Lists the combinations of settings that a sweep or a matrix tries."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import product
from typing import Any

import numpy as np

from quorum.schemas.book.book import Book
from quorum.schemas.book.logins import refuse_logins
from quorum.schemas.book.parse import Scalar
from quorum.schemas.errors import BookError

MAX_SETTINGS = 100_000
MEASURING = ("mark_every_min", "periods_per_year")
"""Settings that give the same trades other metrics."""
Build = Callable[[dict[str, Any]], Book]
"""Builds a book from its settings. If they name files, it must load and check them."""


def check_comparable(varied: Iterable[str]) -> None:
    """Raise BookError if a sweep would vary a setting that changes how runs are measured. `varied` has their paths."""
    for path in varied:
        if path == "archive":
            raise BookError("archive cannot be varied; list one book for each archive in a matrix")
        if path in MEASURING:
            raise BookError(f"{path} cannot be varied, because it changes how runs are measured; set it in the book")


def settings_of(varied: Mapping[str, Sequence[Scalar]]) -> list[dict[str, Scalar]]:
    """Return all combinations of values; the last path varies fastest.

    Raises BookError if there are too many, or if their runs could not be compared.
    """
    refuse_logins(dict(varied))  # a combination that fails is still listed with its values
    check_comparable(varied)
    count = int(np.prod([len(values) for values in varied.values()], dtype=np.int64))
    if count > MAX_SETTINGS:
        raise BookError(f"{count:,} combinations exceed the limit of {MAX_SETTINGS:,}; use fewer values")
    return [dict(zip(varied, values, strict=True)) for values in product(*varied.values())]
