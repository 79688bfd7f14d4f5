"""Compares two finished runs: their metrics, the settings that differ, and what makes the comparison unfair."""

from collections.abc import Iterator
from decimal import localcontext
from pathlib import Path
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from quorum.agents.policy.setting_changes import differences
from quorum.archive.rows_read import RowsRead
from quorum.display.formats import parse_iso
from quorum.ledger.money import CONTEXT
from quorum.projection.wording.values import shown
from quorum.reports.measures.metrics import SHOWN_METRICS
from quorum.reports.measures.own_time import FIRST_SIGNAL
from quorum.reports.pages.results import Ended, Results, Summary, Unlogged, Values, read_results
from quorum.runs.answer_coverage import AnswerCoverage
from quorum.runs.replay_inputs import Replayed
from quorum.runs.rundir import SUMMARY, RunDir, open_run
from quorum.schemas.book.book import Book
from quorum.schemas.book.following_bars import following_bars
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError

_NO_CHOICES = ("archive", "replay.cassette", "on_unrecorded")
"""Where data and answers came from. Caveats say if the data differ, or if answers are missing."""


class Finished(NamedTuple):
    """A finished run's folder, book and summary. They are read as stored; only an audit verifies them."""

    folder: Path
    book: Book
    summary: Summary

    @classmethod
    def read(cls, folder: Path) -> Finished:
        """Read a run's folder, and run no code from it. Raises ArchiveError if it has no run with metrics."""
        book = open_run(folder).book()
        path = folder / SUMMARY
        if not path.is_file():
            raise ArchiveError(
                f"{folder}: has no {SUMMARY}; only a replay that ended without an error has metrics. If it is a live"
                f" session, `quorum compare {folder}` alone compares it with its backtest, and its lake has metrics"
                " from the first price on"
            )
        summary = _decoded(path)
        if isinstance(summary, Unlogged):
            raise ArchiveError(f"{folder}: a run without a log has no metrics; replay it without --log none")
        return cls(folder, book, summary)

    def as_replayed(self) -> Book:
        """Return the book with the period that was replayed, whether the book or an option has stated it."""
        inputs = Replayed.read(self.folder)
        if inputs is None:
            return self.book
        start, end = inputs.period
        return replace(self.book, replay=replace(self.book.replay, start=start, end=end))

    def results(self) -> Results:
        """Read and measure the run's log. Raises ArchiveError if it is damaged."""
        with localcontext(CONTEXT):
            facts = {name: fact for name, fact in self.summary.run.items() if name == FIRST_SIGNAL}
            return read_results(RunDir(self.folder), facts | {"started_at": parse_iso(self.summary.start)})

    def coverage(self) -> dict[str, AnswerCoverage]:
        """Return how each model's questions were answered. Raises ArchiveError if the summary is damaged."""
        try:
            return msgspec.convert(self.summary.run.get("coverage", {}), dict[str, AnswerCoverage])
        except msgspec.ValidationError as error:
            raise ArchiveError(f"{self.folder / SUMMARY}: not a valid summary: {error}") from None

    @property
    def caveats(self) -> tuple[str, ...]:
        """What to know before quoting a figure."""
        return tuple(map(str, self.summary.all_caveats))


def read_summary(folder: Path) -> Summary | Unlogged:
    """Read the summary of a finished run, with or without a log. Raises ArchiveError."""
    return _decoded(open_run(folder).root / SUMMARY)


def _decoded(path: Path) -> Summary | Unlogged:
    try:
        data = path.read_bytes()
        if msgspec.json.decode(data, type=Ended).log == "none":
            return msgspec.json.decode(data, type=Unlogged)
        return msgspec.json.decode(data, type=Summary)
    except (OSError, *UNREADABLE) as error:
        raise ArchiveError(f"{path}: not a valid summary: {error}") from None


class MetricPair(msgspec.Struct, frozen=True):
    """One metric in both runs. `difference` is b - a, or None if one of them has no value."""

    metric: str
    a: float | None
    b: float | None
    difference: float | None


class SettingPair(msgspec.Struct, frozen=True):
    """A setting that differs, by its path in the book."""

    setting: str
    a: str
    b: str


class ComparedRuns(msgspec.Struct, frozen=True):
    """Two runs side by side."""

    settings: list[SettingPair]
    metrics: list[MetricPair]
    caveats: list[str]
    pair_caveats: list[str]
    """Those of `caveats` that concern the comparison, and not one of the runs."""


def compare(a: Finished, b: Finished) -> ComparedRuns:
    """Return the differences between two runs."""
    metrics = _metric_pairs(a.summary.shown_metrics, b.summary.shown_metrics)
    own = [f"{name}: {each}" for name, run in (("A", a), ("B", b)) for each in (*run.caveats, *unanswered(run))]
    of_pair = list(_unlike(a.summary, b.summary))
    return ComparedRuns(setting_pairs(a, b), metrics, [*of_pair, *own], of_pair)


def setting_pairs(a: Finished, b: Finished) -> list[SettingPair]:
    """Return what the user has changed from one run to another, without the settings that only follow from that."""
    of_bar_length = set(following_bars(a.book)) & set(following_bars(b.book))
    has_other_rule = a.book.strategy.rule != b.book.strategy.rule
    has_other_markets = {each.id for each in a.book.instruments} != {each.id for each in b.book.instruments}

    def follows(place: str, in_a: object, in_b: object) -> bool:
        if place.startswith("calendars.") or place == "order of instruments":  # they come with the markets
            return has_other_markets
        if place.startswith("models.") and place.count(".") == 1:  # it comes with a voter
            return in_a is None or in_b is None
        if place.startswith("strategy.with."):
            return has_other_rule and in_b is None
        return place in of_bar_length or place in _NO_CHOICES or place.endswith(".source")

    found = differences(a.as_replayed(), b.as_replayed())
    return [
        SettingPair(place, shown(in_a), shown(in_b)) for place, in_a, in_b in found if not follows(place, in_a, in_b)
    ]


def _metric_pairs(a: Values, b: Values) -> list[MetricPair]:
    """Return the metrics of two runs side by side."""
    found = ((name, a.get(name), b.get(name)) for name in SHOWN_METRICS)
    return [MetricPair(name, x, y, None if x is None or y is None else round(y - x, 6)) for name, x, y in found]


def unanswered(run: Finished) -> Iterator[str]:
    """Yield a sentence for each model that lacked answers."""
    for model, count in run.coverage().items():
        if count.unanswered:
            yield (
                f"{model} has no answer to {count.unanswered:,} of {count.requests:,} questions and did not vote on"
                " them, which may explain a difference; `quorum models record BOOK.yaml` asks it."
            )


def _unlike(a: Summary, b: Summary) -> Iterator[str]:
    if (a.start, a.end) != (b.start, b.end):
        yield f"The periods differ: A covers {a.start} to {a.end}, and B {b.start} to {b.end}."
    elif read_other_data(a, b):
        yield "The runs read different data, which may explain a difference."
    for name in (name for name, run in (("A", a), ("B", b)) if run.stopped):
        yield f"The ratios, durations and time in the market of {name} cover only the time until it stopped trading."
    if (a.start_equity, a.currency) != (b.start_equity, b.currency):
        yield (
            f"A starts with {a.start_equity:,.2f} {a.currency} and B with {b.start_equity:,.2f} {b.currency}:"
            " compare percentages, not amounts."
        )


def read_other_data(a: Summary, b: Summary) -> bool:
    """Return whether two runs are known to have read different rows, wherever those were stored."""
    try:
        return msgspec.convert(a.run, RowsRead).differs_from(msgspec.convert(b.run, RowsRead))
    except msgspec.ValidationError:  # a damaged summary tells nothing
        return False
