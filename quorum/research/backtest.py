"""`quorum.replay` and `quorum.sweep`: the commands of the same names, as functions."""

from __future__ import annotations

import warnings
from collections.abc import Iterable, Mapping
from datetime import date
from decimal import Decimal
from hashlib import sha256
from os import fspath
from pathlib import Path
from typing import Literal

import msgspec

from quorum.agents.series.define import Definition
from quorum.connectors.environment import keys_restored
from quorum.replay.progress import run_with_progress
from quorum.replay.run import Run as Replay
from quorum.replay.settings import Settings, Sources
from quorum.research.books import BookLike, Location, changed_settings, plain
from quorum.research.comparison import Sweep
from quorum.research.experiments.sweep import settings_of
from quorum.research.experiments.sweep_runner import TABLE, run_sweep
from quorum.research.run import Run
from quorum.schemas.book.book import Book
from quorum.schemas.book.parse import Scalar
from quorum.schemas.errors import BookError
from quorum.storage.book.files import build_book
from quorum.storage.time_span import parse_span


class CaveatWarning(UserWarning):
    """A result could mislead, for example because the book stopped trading early."""


@keys_restored()
def replay(
    book: BookLike | None = None,
    *,
    bars: object = None,
    signal: object = None,
    series: Mapping[str, object] | None = None,
    rule: Location | Definition | None = None,
    params: Mapping[str, float] | None = None,
    archive: Location | None = None,
    start: str | date | None = None,
    end: str | date | None = None,
    verdicts: Location | None = None,
    cassette: Location | None = None,
    out: Location | None = None,
    log: Literal["full", "decisions"] = "full",
    report: bool = True,
    **changes: object,
) -> Run:
    """Backtest a book and return the run: `quorum.replay("btc.yaml", cash=50_000, risk={"order_pct": 5})`.

    Args:
        book: Path of a BOOK.yaml, or a dict with the same settings. Default: one that is fitted to `bars`.
        bars: A frame of pandas, polars or Arrow to replay in place of an archive. It is saved in runs/data-DIGEST.
        signal: The position to hold after each row of `bars`, from -1 to 1: a column, or its name.
        series: Numbers for the rule's `series`, by name: each like `signal`, or a frame with its own times.
        rule: A function, a file relative to the working directory, or a rule of the library. Default: the book's.
        params: Values for the rule's parameters, which a book has under `strategy.with`.
        archive: Market data and texts: folder, file or s3://BUCKET/PREFIX. Default: the book's.
        start: A date or time; UTC unless it has a time zone.
        end: Like `start`, exclusive.
        verdicts: Run or archive whose recorded answers are used first.
        cassette: Folder of recorded model calls. Missing answers are asked, within the budget, and saved.
        out: Folder of the run. Default: runs/NAME-DIGEST, which only the same book and options replace.
        log: "decisions" omits questions and answers. It is faster, but cannot be audited.
        report: Whether to write report.html.
        **changes: Settings that replace the book's. A dict changes only the settings that it names.

    Raises:
        QuorumError: The book or the archive cannot be used, or an agent failed.
        KeyboardInterrupt: The run was interrupted. The message names the folder of the partial run.
    """
    if log not in ("full", "decisions"):
        raise BookError(f'log cannot be {log!r}; use "full" or "decisions", because the tables are read from the log')
    if bars is not None or signal is not None or series:
        if bars is None or archive is not None:
            raise BookError("pass bars=FRAME and no archive, or add series to an archive with `quorum import series`")
        from quorum.research.frames import SIGNAL_RULE, Frames  # noqa: PLC0415 - loads the importers

        frames, rule = Frames(bars, series or {}, signal), rule or (None if signal is None else SIGNAL_RULE)
        book, archive = frames.stored(
            book, lambda given, place: build_book(*changed_settings(given, rule, params, changes, place))
        )
        _warn(frames.losses)
    data, path = changed_settings(book, rule, params, changes, archive)
    built = build_book(data, path)
    sources = sources_of(built, path, archive, start, end, verdicts, cassette)
    folder = _folder(built.name, built, sources, log) if out is None else Path(out)
    running = Replay(built, Settings(**msgspec.structs.asdict(sources), out=folder, log=log, report=report))
    _warn(running.cautions())
    if run_with_progress(running).interrupted:
        raise KeyboardInterrupt(f"the partial run is in {folder}")
    run = Run(folder)
    _warn((*running.unanswered, *run.caveats))
    return run


@keys_restored()
def sweep(
    book: BookLike,
    vary: Mapping[str, Iterable[object]],
    *,
    rule: Location | Definition | None = None,
    params: Mapping[str, float] | None = None,
    archive: Location | None = None,
    start: str | date | None = None,
    end: str | date | None = None,
    verdicts: Location | None = None,
    cassette: Location | None = None,
    out: Location | None = None,
    workers: int = 2,
    **changes: object,
) -> Sweep:
    """Replay a book under every combination of values: `quorum.sweep("btc.yaml", {"risk.order_pct": [5, 10]})`.

    `vary` has the values to try, by their path in the book. Each of the `workers` processes loads the archive into
    memory. The other arguments and the errors are those of `quorum.replay`; `changes` apply to all combinations.
    """
    if workers < 1:
        raise BookError(f"workers cannot be {workers}; use 1 or more")
    workers = 1 if isinstance(rule, Definition) else workers  # a function exists only in this process
    varied = _varied(vary)
    settings = settings_of(varied)
    data, path = changed_settings(book, rule, params, changes, archive)
    built = build_book(data, path)
    sources = sources_of(built, path, archive, start, end, verdicts, cassette)
    folder = _folder(f"{built.name}-sweep", built, sources, varied) if out is None else Path(out)
    outcomes, verdict = run_sweep(data, path, settings, sources, folder, workers)
    if len(outcomes) < len(settings):
        raise KeyboardInterrupt(f"{len(outcomes)} of {len(settings)} settings are complete, in {folder / TABLE}")
    swept = Sweep(folder, outcomes, verdict)
    _warn(swept.caveats)
    return swept


def _varied(vary: object) -> dict[str, list[Scalar]]:
    if not isinstance(vary, Mapping) or not vary:
        raise BookError('vary must be a dict of settings and their values, such as {"risk.order_pct": [5, 10]}')
    varied = {}
    for place, given in vary.items():
        values = plain(list(given)) if isinstance(given, Iterable) and not isinstance(given, str | Mapping) else []
        varied[place] = [float(value) if isinstance(value, Decimal) else value for value in values]
        if not values or not all(isinstance(value, Scalar) for value in varied[place]):
            raise BookError(f'vary: {place} needs a list of numbers or strings, as in {{"risk.order_pct": [5, 10]}}')
    return varied


def sources_of(
    book: Book,
    path: Path,
    archive: Location | None,
    start: str | date | None,
    end: str | date | None,
    verdicts: Location | None,
    cassette: Location | None,
) -> Sources:
    """Return what a call reads. Raises BookError if there is no archive."""
    if archive is None and not book.archive:
        raise BookError(f"{path}: has no archive; set `archive` in the book, or pass archive=PATH")
    first, last = (None if at is None else str(at) for at in (start, end))
    place, recorded = (None if each is None else fspath(each) for each in (archive, verdicts))
    span = parse_span(first, last, ("start", "end"))
    return Sources.of(book, path, place, span, recorded, cassette=None if cassette is None else Path(cassette))


def _folder(name: str, *inputs: object) -> Path:
    """Return a folder that depends on the inputs: variants of a book stay apart, and a repeated call adds none."""
    return Path("runs") / f"{name}-{sha256(msgspec.json.encode(inputs, enc_hook=str)).hexdigest()[:10]}"


def _warn(sentences: Iterable[str]) -> None:
    for sentence in sentences:
        warnings.warn(sentence, CaveatWarning, stacklevel=4)  # the caller, beyond `keys_restored`
