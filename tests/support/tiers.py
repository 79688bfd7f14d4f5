"""Selects the tests of a run, as a pytest plugin. Without a tier or `--servers`, every test that is named runs.

QUORUM_TIER says how much is tested:

- `quick` is `make test`: the tests without a mark or a server in the files that `quick.txt` chooses.
- `standard` has all other tests that are not marked `nightly`. `.ci/run` runs both tiers.
- `nightly` is `make nightly`: every test, at full size.

`--servers=without` and `--servers=only` divide a tier, so that tests which wait for Kafka, Chromium, PostgreSQL or
SeaweedFS can have priority over tests which compute. A test's folder and fixtures decide where it belongs.
"""

import os
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import cache
from inspect import getfile
from itertools import combinations, product
from pathlib import Path
from typing import Any

import pytest

TIER = os.environ.get("QUORUM_TIER", "")
TESTS = Path(__file__).parents[1]
SERVER_NAMES = "browser", "integration"
SERVER_FOLDERS = {TESTS / name for name in SERVER_NAMES}
"""All their tests count as using a server, and so does any test that imports one of their fixtures."""
MIXED_FILES = {
    TESTS / "cli" / "test_bucket.py",
    TESTS / "cli" / "data" / "test_sql.py",
    TESTS / "connectors" / "store" / "test_store.py",
    TESTS / "tutorials" / "test_tutorials.py",
}
"""The other files with tests that use a server. A run with servers imports no more, and one without checks the list."""
LONGEST_FILES = {
    TESTS / name
    for name in (
        "streams/transports/embedded/test_paper.py",
        "integration/test_api_attacks.py",
        "integration/test_control.py",
        "integration/test_failover.py",
        "integration/test_lost_fills.py",
        "test_front_page.py",
        "tutorials/test_tutorials.py",
    )
}
FIRST_FOLDERS = "simulation", "system"
"""Their files are long and only compute, so it does not harm them that `.ci/run` is busiest at its start."""
LAST_FOLDERS = "agents", "schemas"
"""Their files are short and only compute, so every core has work until the end."""
QUICK_PATTERNS = [line for line in (TESTS / "quick.txt").read_text("utf-8").splitlines() if line and line[0] != "#"]
QUICK_FILES = {path for pattern in QUICK_PATTERNS for path in TESTS.glob(pattern)}


def sized[T](usual: T, *, nightly: T) -> T:
    """Return how many seeds, examples or rows a test uses in this tier."""
    return nightly if TIER == "nightly" else usual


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


def is_server(fixture: pytest.FixtureDef[object]) -> bool:
    """Return whether a fixture provides a server."""
    return fixture.argname == "seaweedfs" or Path(getfile(fixture.func)).parent.name in SERVER_NAMES


def uses_server(item: pytest.Item) -> bool:
    """Return whether a test is in a folder of server tests, or has a server as a fixture or as a parameter."""
    if item.path not in MIXED_FILES or not isinstance(item, pytest.Function):
        return not SERVER_FOLDERS.isdisjoint(item.path.parents)
    if hasattr(item, "callspec") and "seaweedfs" in item.callspec.params.values():
        return True
    return any(is_server(fixtures[-1]) for fixtures in item._fixtureinfo.name2fixturedefs.values())


def tier_of(item: pytest.Item) -> str:
    """Return the first tier that has a test."""
    if item.get_closest_marker("nightly"):
        return "nightly"
    if item.path not in QUICK_FILES or item.get_closest_marker("slow") or uses_server(item):
        return "standard"
    return "quick"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--servers", choices=("only", "without"), help="run only the tests that use a server, or the others"
    )


def pytest_configure(config: pytest.Config) -> None:
    if TIER not in ("", "quick", "standard", "nightly"):
        raise pytest.UsageError(f"QUORUM_TIER={TIER}: choose quick, standard or nightly")
    for pattern in QUICK_PATTERNS:
        if not any(TESTS.glob(pattern)):
            raise pytest.UsageError(f"tests/quick.txt: {pattern} matches no file; correct or remove that line")
    config.addinivalue_line("markers", "slow: needs another process or many seconds, so `make test` leaves it out")
    config.addinivalue_line("markers", "sample(n): all but each n-th case run only in `make nightly`")
    config.addinivalue_line("markers", "nightly: runs only in `make nightly`")
    config.addinivalue_line("markers", "topics_of(*roles): the fixture `kafka` creates only these roles' topics")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave out the files that have no test for this run, because importing all of them takes long."""
    if not collection_path.match("test_*.py"):
        return None
    if TIER == "quick" and collection_path not in QUICK_FILES:
        return True
    has_only_servers = not SERVER_FOLDERS.isdisjoint(collection_path.parents)
    if config.option.servers == "without" and has_only_servers:
        return True
    if config.option.servers == "only" and not has_only_servers and collection_path not in MIXED_FILES:
        return True
    return None


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keep the tests of this run, in an order in which the processes finish together."""
    _mark_unsampled(items)
    if TIER in ("quick", "standard"):
        items[:] = [item for item in items if tier_of(item) == TIER]
    if config.option.servers == "only":
        items[:] = _interleaved([item for item in items if uses_server(item)])
    if config.option.servers == "without":
        items[:] = [item for item in items if not uses_server(item)]
    items.sort(key=lambda item: _rank(item.path))


@cache
def _rank(file: Path) -> tuple[bool, bool, bool]:
    """Return the key that sorts a file of tests: the long ones come early, and the short ones last."""
    is_first = any(file.is_relative_to(TESTS / name) for name in FIRST_FOLDERS)
    is_last = any(file.is_relative_to(TESTS / name) for name in LAST_FOLDERS)
    return not is_first, file not in LONGEST_FILES, is_last


def _mark_unsampled(items: list[pytest.Item]) -> None:
    """Leave all but each n-th case of a test with the mark `sample(n)` to the night."""
    seen = Counter[str]()
    for item in items:
        if mark := item.get_closest_marker("sample"):
            test = item.nodeid.partition("[")[0]
            if seen[test] % mark.args[0]:
                item.add_marker(pytest.mark.nightly)
            seen[test] += 1


def _interleaved(items: list[pytest.Item]) -> list[pytest.Item]:
    """Spread each folder's files over the whole run, so that browsers compute while other tests wait for Kafka."""
    files = list(dict.fromkeys(item.path for item in items))
    places = {}
    for path in files:
        neighbors = [each for each in files if each.parent == path.parent]
        places[path] = (neighbors.index(path) + 0.5) / len(neighbors)
    return sorted(items, key=lambda item: places[item.path])


@pytest.hookimpl(tryfirst=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[object], request: pytest.FixtureRequest) -> None:
    """Fail a test that starts a server in a run without servers. The run with servers would never find it."""
    if request.config.option.servers == "without" and is_server(fixturedef):
        pytest.fail(
            f"`{fixturedef.argname}` is a server; add this test's file to MIXED_FILES in tests/support/tiers.py"
        )
