"""Only the package of migrations knows what a release has stored. All other code sees today's form."""

import re

import pytest

from tests.support.architecture.tree import ROOT, Source, imports, packages, parse, sources
from tests.support.upgrades.recordings import RECORDED

PACKAGE = "schemas/migrations/"
_SERIES = "|".join(version.rpartition(".")[0].replace(".", "[._]") for version in RECORDED)
RELEASE = re.compile(rf"(?<![\d.])(?:{_SERIES})[._]\d+(?!\.?\d)|(?:\bv|(?i:release|quorum) )(?:{_SERIES})(?!\d)")
"""Matches `0.4.0`, `of_0_4_0`, `v0_4` and `release 0.4`, for each release, but no other number."""


def named_releases(source: Source) -> list[str]:
    lines = enumerate(source.text.splitlines(), 1)
    named = ((number, RELEASE.search(line)) for number, line in lines if "0." in line or "0_" in line)
    return [f"{source.path}:{number}: names {match[0]}; move this to {PACKAGE}" for number, match in named if match]


def test_working_code_names_no_release():
    working = [source for package in packages() for source in sources(package) if not source.path.startswith(PACKAGE)]
    assert [violation for source in working for violation in named_releases(source)] == []


def test_each_subpackage_is_named_after_a_release():
    releases = {"v" + "_".join(version.split(".")[:2]) for version in RECORDED}
    assert {path.parent.name for path in (ROOT / PACKAGE).glob("*/__init__.py")} <= releases


def test_migrations_do_not_use_todays_book():
    """Its defaults and checks change with each release, and what a migration makes of stored data must not."""
    used = [(source.path, name) for source in sources(PACKAGE) for _, name in imports(source)]
    assert [(path, name) for path, name in used if name.startswith("quorum.schemas.book.")] == []


@pytest.mark.parametrize(
    "text",
    [
        "x = 1  # a state of 0.4.0 has none",
        '"""Release 0.5 measured less."""',
        "def restore_fields_of_0_5_0(): ...",
        "from quorum.schemas.migrations.v0_4 import books",
        "is_old = version < '0.6.0'",
    ],
)
def test_a_named_release_is_found(text):
    assert named_releases(parse(text))


@pytest.mark.parametrize("text", ["share = 0.5", "host = '10.0.5.0'", "cap = 10_500_000", "needs = '1.0.4.0'"])
def test_other_numbers_are_allowed(text):
    assert named_releases(parse(text)) == []
