"""The folders of the tests, and of their support code, mirror the packages."""

from pathlib import Path

import pytest

from tests.support.architecture.tree import ROOT

KINDS = frozenset(
    """architecture browser crosscheck fuzz infra integration laws local manual simulation system training
    tutorials upgrades""".split()
)
"""Folders whose tests need an environment of their own, or test no single package."""
UNSHIPPED = frozenset({"benchmarks", "deploy"})
"""Folders of the project's root that have tests, but are not in `quorum`."""
HARNESSES = frozenset({"months", "own_executor", "settings"})
"""Folders of `tests/support` that drive several packages at once."""


def is_in_place(folder: Path) -> bool:
    """Return whether a folder, given relative to `tests`, mirrors a package or is listed above."""
    listed = KINDS | UNSHIPPED
    if folder.is_relative_to("support"):
        folder = folder.relative_to("support")
        listed |= HARNESSES
    return (ROOT / "quorum" / folder / "__init__.py").exists() or folder.parts[0] in listed


def test_each_folder_mirrors_a_package_or_is_a_listed_kind() -> None:
    folders = {path.parent.relative_to(ROOT / "tests") for path in (ROOT / "tests").rglob("*.py")}
    assert sorted(folder for folder in folders if not is_in_place(folder)) == []


@pytest.mark.parametrize("folder", ["spending", "agents/scenarios", "support/agents/scenarios", "months"])
def test_a_folder_without_a_package_is_found(folder: str) -> None:
    assert not is_in_place(Path(folder))


def test_each_kind_exists_and_is_explained_to_contributors() -> None:
    guide = (ROOT / "CONTRIBUTING.md").read_text("utf-8")
    assert [kind for kind in KINDS if not (ROOT / "tests" / kind).is_dir() or f"| `{kind}` |" not in guide] == []
