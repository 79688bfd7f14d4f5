"""The Python reference covers every public name, argument, attribute and result."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from pathlib import Path

import griffe

import quorum
from deploy.python_reference import PAGES, described, find, members, parameters, python_pages, sections
from quorum.research.backtest import sweep

PATHS = [path for page in PAGES.values() for paths in page.sections.values() for path in paths]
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


def omissions(item: griffe.Object) -> Iterator[str]:
    if not item.docstring:
        yield f"{item.name} has no docstring"
    documented = [name for name, text in described(item, "parameters").items() if text]
    if documented != list(parameters(item)):
        yield f"{item.name} takes {list(parameters(item))}, but documents {documented}"
    has_result = isinstance(item, griffe.Function) and str(item.returns) != "None"
    if has_result and not any(isinstance(each, griffe.DocstringSectionReturns) for each in sections(item)):
        yield f"{item.name} does not say what it returns"
    for name, member in members(item).items():
        if name not in ("__init__", *described(item, "attributes")):
            yield from omissions(member)


def test_every_export_is_listed() -> None:
    assert [name for name in dir(quorum) if f"quorum.{name}" not in PATHS] == []


def test_every_public_argument_attribute_and_result_is_documented() -> None:
    assert [f"{path}: {omission}" for path in PATHS for omission in omissions(find(path))] == []


def test_omissions_are_found() -> None:
    assert list(omissions(griffe.visit("planted", Path("planted.py"), CARELESS)["Order"])) == [
        "size has no docstring",
        "cost takes ['price', '**fees'], but documents ['prize']",
        "cost does not say what it returns",
    ]


def test_a_page_has_the_signature_that_python_reports() -> None:
    plain = [each.replace(annotation=each.empty) for each in inspect.signature(sweep).parameters.values()]
    page = " ".join(python_pages()["reference/python/research.md"].split())
    assert f"quorum.sweep{inspect.Signature(plain)}" in page
    assert "- `workers`: Number of processes." in page
