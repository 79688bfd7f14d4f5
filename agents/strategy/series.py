"""Passes published numbers to the strategy file, which reads them with `series` from the next bar on."""

from __future__ import annotations

from collections.abc import Iterable

from quorum.agents.series.published import ABOUT
from quorum.agents.strategy.agent import Strategy
from quorum.schemas.base import Event
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.events.operations import AlertRaised


def on_published(strategy: Strategy, event: SeriesPublished | FundingSettled) -> Iterable[Event]:
    """Remember the number, if the file reads its series."""
    if (runner := strategy.runner) and event.name in dict(runner.graph.series):
        runner.graph.publish(event, strategy.index_of, runner.rewind()[1])
    return ()


def on_book_changed(strategy: Strategy, event: Event) -> Iterable[Event]:
    """Name the series of which a live book has no value. A misspelled one would otherwise go unnoticed."""
    if not (runner := strategy.runner) or not runner.graph.series:
        return ()
    missing = [name for name, known in runner.graph.known(runner.rewind()[1]).items() if not known[:, ABOUT].any()]
    text = (
        f"{strategy.file} has no value of the series {', '.join(missing)[:500]} yet; unless history brings one, send it"
    )
    return [strategy.emit(AlertRaised, event, severity="info", text=text)] if missing else ()
