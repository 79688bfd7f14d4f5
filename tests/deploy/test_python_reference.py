"""The Python reference covers every public name, argument, attribute and result."""

import inspect
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import griffe
import pytest
import yaml

import quorum
from deploy.public_api import PublicApi
from quorum import indicators, portfolios
from quorum.series.define import Definition

ROOT = Path(__file__).parents[2]
DIRECTIVE = re.compile(r"^::: (\S+)\n(?: +options: (.*))?", re.MULTILINE)
LISTED: dict[str, dict[str, Any]] = {
    path: yaml.safe_load(options) or {}
    for page in sorted(ROOT.glob("docs/reference/python/*.md"))
    for path, options in DIRECTIVE.findall(page.read_text("utf-8"))
}
"""What the pages ask mkdocstrings to show, with the options of each."""
CARELESS = '''
class Order:
    """An order."""

    size: int

    def cost(self, price, **fees) -> float:
        """Compute the cost.

        Args:
            prize: In dollars.
        """
'''


@pytest.fixture(scope="module")
def package() -> griffe.Object | griffe.Alias:
    """Quorum's source, read as `make docs` reads it."""
    extensions = griffe.load_extensions(PublicApi)
    return griffe.load("quorum", search_paths=[ROOT], extensions=extensions, resolve_aliases=True)


def sections(item: Any, kind: str) -> list[griffe.DocstringSection]:
    parsed = griffe.parse_google(item.docstring, returns_multiple_items=False, warnings=False) if item.docstring else []
    return [section for section in parsed if section.kind.value == kind]


def described(item: Any, kind: str) -> list[str]:
    return [each.name.lstrip("*") for section in sections(item, kind) for each in section.value if each.description]


def members(item: Any, options: dict[str, Any]) -> list[str]:
    """Return the names of the members that mkdocstrings is asked to show."""
    if item.is_module:
        return list(item.exports)
    found = item.all_members if options.get("inherited_members") else item.members
    return list(options.get("members", (name for name in found if not name.startswith("_"))))


def omissions(item: Any, options: dict[str, Any]) -> Iterator[str]:
    if not item.docstring:
        yield f"{item.name} has no docstring"

    # Only the classes that users construct show their parameters. Those of a dataclass are listed as attributes.
    if item.is_function or options.get("merge_init_into_class"):
        fields = item.members if "dataclass" in item.labels else ()
        taken = [each.name for each in item.parameters if each.name != "self" and each.name not in fields]
        if (documented := described(item, "parameters")) != taken:
            yield f"{item.name} takes {taken}, but documents {documented}"
    if item.is_function and str(item.returns) != "None" and not sections(item, "returns"):
        yield f"{item.name} does not say what it returns"

    for name in members(item, options):
        if name not in described(item, "attributes"):
            yield from omissions(item[name], {})


def test_every_export_is_listed() -> None:
    assert [name for name in dir(quorum) if f"quorum.{name}" not in LISTED] == []


@pytest.mark.slow
def test_every_public_argument_attribute_and_result_is_documented(package: griffe.Module) -> None:
    items = {path: package[path.removeprefix("quorum.")] for path in LISTED}
    assert [f"{path}: {omission}" for path, item in items.items() for omission in omissions(item, LISTED[path])] == []


def test_omissions_are_found() -> None:
    assert list(omissions(griffe.visit("planted", Path("planted.py"), CARELESS)["Order"], {})) == [
        "size has no docstring",
        "cost takes ['price', 'fees'], but documents ['prize']",
        "cost does not say what it returns",
    ]


@pytest.mark.slow
def test_the_reference_has_the_names_and_parameters_that_python_reports(package: griffe.Module) -> None:
    assert package["indicators"].exports == indicators.__all__
    assert package["portfolios"].exports == portfolios.__all__
    assert [each.name for each in package["backtest"].parameters] == list(inspect.signature(quorum.backtest).parameters)
    for name in indicators.__all__:
        indicator = getattr(indicators, name)
        if isinstance(indicator, Definition):
            assert tuple(each.name for each in package["indicators"][name].parameters) == indicator.parameters
