"""The four tiers of tests, as a pytest plugin. QUORUM_TIER selects one; without it, every test that is named runs.

- `quick` is `make test`: the tests without a mark in the files that `quick.txt` chooses.
- `standard` has all other tests without a mark. `.ci/run` adds this tier and the next.
- `slow` has the tests marked `slow`, because they need a server, another process or many seconds.
- `nightly` is `make nightly`: all of these at full size, and the tests marked `nightly`.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from itertools import combinations, product
from pathlib import Path
from typing import Any, TypeVar

import pytest

T = TypeVar("T")

TIER = os.environ.get("QUORUM_TIER", "")
TESTS = Path(__file__).parent
SLOW_FOLDERS = {TESTS / name for name in ("benchmarks", "browser", "crosscheck", "fuzz", "integration")}
"""All their tests are slow, so the tiers before that do not even import them."""
WITHOUT_SERVERS = ("quick", "standard")
QUICK_PATTERNS = [line for line in (TESTS / "quick.txt").read_text("utf-8").splitlines() if line and line[0] != "#"]
QUICK_FILES = {path for pattern in QUICK_PATTERNS for path in TESTS.glob(pattern)}


def sized(usual: T, *, nightly: T) -> T:
    """Return how many seeds, examples or rows a test uses in this tier."""
    return nightly if TIER == "nightly" else usual


def sampled(cases: Iterable[Any], every: int) -> list[Any]:
    """Return one-value parameters of which only the first and each `every`-th run outside the nightly tier."""
    return [pytest.param(case, marks=pytest.mark.nightly if n % every else ()) for n, case in enumerate(cases)]


def all_pairs(axes: Mapping[str, Sequence[Any]]) -> pytest.MarkDecorator:
    """Parametrize a test so that each value meets each value of every other axis. Nightly runs all combinations.

    An axis with several names, such as "ratio, shares", has tuples as its values.
    """
    rows = list(product(*(range(len(values)) for values in axes.values())))
    columns = [values if "," in names else [(each,) for each in values] for names, values in axes.items()]
    cases = [
        [value for column, n in zip(columns, row, strict=True) for value in column[n]]
        for row in sized(_covering(rows), nightly=rows)
    ]
    return pytest.mark.parametrize(", ".join(axes), cases)


def _covering(rows: list[tuple[int, ...]]) -> list[tuple[int, ...]]:
    """Choose the row with the most new pairs of values, until no row has any."""
    new_pairs = {row: set(combinations(enumerate(row), 2)) for row in rows}
    chosen = []
    while any(new_pairs.values()):
        best = max(rows, key=lambda row: len(new_pairs[row]))
        chosen.append(best)
        new_pairs = {row: pairs - new_pairs[best] for row, pairs in new_pairs.items()}
    return sorted(chosen)


def tier_of(item: pytest.Item) -> str:
    if item.get_closest_marker("nightly"):
        return "nightly"
    if item.get_closest_marker("slow") or SLOW_FOLDERS.intersection(item.path.parents):
        return "slow"
    return "quick" if item.path in QUICK_FILES else "standard"


def pytest_configure(config: pytest.Config) -> None:
    if TIER not in ("", "quick", "standard", "slow", "nightly"):
        raise pytest.UsageError(f"QUORUM_TIER={TIER}: choose quick, standard, slow or nightly")
    for pattern in QUICK_PATTERNS:
        if not any(TESTS.glob(pattern)):
            raise pytest.UsageError(f"tests/quick.txt: {pattern} matches no file; correct or remove that line")
    config.addinivalue_line("markers", "slow: needs a server, another process or many seconds")
    config.addinivalue_line("markers", "nightly: runs only in `make nightly`")


def pytest_ignore_collect(collection_path: Path) -> bool | None:
    if TIER == "quick" and collection_path.match("test_*.py") and collection_path not in QUICK_FILES:
        return True
    return True if TIER in WITHOUT_SERVERS and collection_path in SLOW_FOLDERS else None


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Keep the tier's tests. Start with the longest, and mix files that wait for Kafka with files that compute."""
    if TIER in ("quick", "standard", "slow"):
        items[:] = [item for item in items if tier_of(item) == TIER]
    files = list(dict.fromkeys(item.path for item in items))
    waiting = [path for path in files if path.parent.name == "integration"]
    places = {path: n for n, path in enumerate(files)} | {path: 3 * n for n, path in enumerate(waiting)}
    items.sort(key=lambda item: (item.path.stem != "test_front_page", places[item.path], item.path))
