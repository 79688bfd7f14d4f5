"""Finds the rule in a strategy file, and builds its graph for a book."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace

import numpy as np

from quorum.agents.common.calendar import calendars
from quorum.agents.common.frame import EVERY_INSTRUMENT, Frame
from quorum.agents.common.members import members_of
from quorum.agents.series.bars import WIDTH
from quorum.agents.series.checks import checks_in
from quorum.agents.series.define import Definition
from quorum.agents.series.evaluate import described
from quorum.agents.series.graph import ALL, OWN, Graph, portfolio_graph, rule_graph
from quorum.agents.series.quoted import QUOTED
from quorum.schemas.book.book import Book
from quorum.schemas.book.code import Code
from quorum.schemas.errors import ArchiveError, BookError
from quorum.schemas.fields import as_name


def rule_in(code: Code, defined: Mapping[str, object]) -> Definition:
    """Return the rule or the portfolio among what a file defines. Raises BookError unless there is exactly one."""
    rules = [each for each in defined.values() if isinstance(each, Definition) and each.role in ("rule", "portfolio")]
    if len(rules) != 1:
        raise BookError(f"{code.file}: has {len(rules)} functions marked with @rule or @portfolio; mark exactly one")
    if (rules[0].role == "portfolio") != code.has_portfolio:
        raise BookError(f"{code.file}: a line must begin with `@portfolio` if, and only if, it marks the strategy")
    return rules[0]


def graph_of(book: Book, code: Code, defined: Mapping[str, object]) -> Graph:
    """Return the graph of a file's rule for a book. Raises BookError if they do not fit."""
    if checks_in(defined) and code != book.risk.code:
        raise BookError(f"{code.file}: its @risk_check and @breaker functions run only if it is named as risk.code")
    rule, instruments = rule_in(code, defined), [each.id for each in book.instruments]
    try:
        build = portfolio_graph if code.has_portfolio else rule_graph
        graph = build(rule, book.strategy.settings, instruments, book.features.bar_s)
    except Exception as error:  # noqa: BLE001 - whatever a user's formula raises
        raise BookError(f"{code.file}: {described(error)}") from None
    leads = tuple(each[0] for each in book.listings) if book.execution.route else ()
    return replace(graph, calendars=calendars(book), reenters=rule.reenters, members=members_of(book), leads=leads)


def require_series(graph: Graph, frame: Frame) -> None:
    """Raise ArchiveError if an archive's frame lacks a series, or has none for an instrument that would wait for it."""
    needed = np.zeros((len(graph.nodes), graph.instruments), np.bool_)
    needed[-1] = True
    for n, node in reversed(list(enumerate(graph.nodes))):
        for each in graph.awaited(node) if node.kind != "member" else ():
            if each.instrument == OWN:
                needed[each.node] |= needed[n]
            elif each.instrument != ALL:
                needed[each.node, each.instrument] = True
        if node.kind != "column" or node.arguments[0] < WIDTH or node.name in QUOTED:
            continue
        lacks = f"the archive has no series {node.name!r} for"
        if (rows := frame.series.get(node.name)) is None:
            others = f", only {printable(', '.join(sorted(frame.series)))}" if frame.series else ""
            raise ArchiveError(f"{lacks} these instruments and this time{others}; add it with `quorum import series`")
        if dict(graph.series)[node.name] is None and EVERY_INSTRUMENT not in rows.instrument:
            for k in np.setdiff1d(np.flatnonzero(needed[n]), rows.instrument):
                raise ArchiveError(
                    f"{lacks} {frame.instruments[k]}; import it, or write series({node.name!r}, default=0)"
                )


def printable(text: str) -> str:
    """Return a user's text as an event may hold it. The address of an object would differ in an audit."""
    return as_name(re.sub(r" at 0x[0-9a-fA-F]+", "", text))
