"""`quorum.backtest` and `quorum.sweep`: run one backtest, or a grid of backtests, from Python."""

import warnings
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, closing
from datetime import date
from functools import partial
from hashlib import sha256
from os import fspath
from pathlib import Path
from typing import Any, Literal, NamedTuple

import msgspec

from quorum.books.files import build_book, parse_settings
from quorum.display.idle_options import IdleOption, unused_notes
from quorum.files.overwriting import overwriting
from quorum.replay.progress import run_with_progress
from quorum.replay.run import RunningReplay as Replay
from quorum.replay.settings import BacktestOptions, Period, Sources
from quorum.reports.measures.sweep_goal import Goal, listed
from quorum.research.alternatives import build_alternative, read_validation, read_vary
from quorum.research.books import BookLike, Location, changed_settings, keyword_hints, paths_in
from quorum.research.comparison import Sweep
from quorum.research.experiments.outputs import TABLE
from quorum.research.experiments.plan import BookFile, ExperimentPlan
from quorum.research.experiments.sweep_runner import local_pool, run_sweep
from quorum.research.run import Run
from quorum.research.scratch import kept_beside, scratch_folder
from quorum.research.table import Naming
from quorum.runs.atomic_folder import move_result
from quorum.runs.caveat import (
    CONFIRMABLE,
    Caveat,
    marked,
    refusals_for_python,
    refuse_unconfirmed,
    unconfirmed,
    with_allowed,
)
from quorum.runs.remarks import Remarks
from quorum.runs.rundir import RUN_FILES, newest_run
from quorum.runs.study import STUDY, STUDY_FILES
from quorum.runs.time_span import parse_span
from quorum.runtime.allowance import COMMAND
from quorum.runtime.environment import keys_restored
from quorum.schemas.book.book import Book
from quorum.schemas.book.idle import in_sweep
from quorum.schemas.book.parse import Scalar
from quorum.schemas.errors import BookError
from quorum.series.define import Function
from quorum.strategies.columns.definition import ColumnsDefinition
from quorum.strategies.columns.periods import KnownAt
from quorum.strategies.host.functions import as_strategy
from quorum.strategies.library import FOLLOWERS, suffix_of


class CaveatWarning(UserWarning):
    """Warns that a backtest's result could mislead, for example because trading stopped early.

    `backtest` and `sweep` issue this warning, with the three caveats that weigh most. The result's `caveats` has all,
    with their codes.
    """


@keys_restored()
def backtest(
    book: BookLike | None = None,
    bars: object = None,
    *,
    signal: object = None,
    weights: object = None,
    series: Mapping[str, object] | None = None,
    known_at: KnownAt | None = None,
    prices: Literal["adjusted", "raw"] | None = None,
    rule: Location | Function | None = None,
    params: Mapping[str, float] | None = None,
    allow: Collection[str] = (),
    archive: Location | None = None,
    start: str | date | None = None,
    end: str | date | None = None,
    verdicts: Location | None = None,
    cassette: Location | None = None,
    out: Location | None = None,
    force: bool = False,
    log: Literal["full", "decisions"] = "full",
    report: bool | None = None,
    **changes: object,
) -> Run:
    """Backtest a book, or a signal on a data frame of prices.

    A book is the configuration of one account: its instruments, strategy, limits and costs. Pass at most one of
    `signal`, `weights` and `rule`. `signal`, `weights`, `series` and `known_at` need `bars`. See
    docs/python.md.

    Args:
        book: Path of a book's YAML file, or a dict with the same settings. Default: a book derived from `bars`.
        bars: Prices to use in place of an archive, from pandas, Polars or Arrow, with a row per bar: one OHLCV frame, a
            dict of frames by symbol, a download from yfinance, or a table with a column of closes for each symbol.
            With `out`, a copy is saved beside that folder, in `data-DIGEST`.
        signal: The position to hold after each row's bar has closed: 1 is fully long, 0 flat, -1 fully short, and NaN
            keeps the position. Pass a column, the name of a column of `bars`, or a frame with a column for each symbol.
        weights: Target fractions of equity, with the shape (rebalances, symbols). Each row is traded after its bar has
            closed.
        series: External data by name, which the rule reads with the indicator `series`. A value becomes visible at its
            `known_at`, or else at the end of its day or period.
        known_at: When a value is known if its label starts a period of several bars, as after `resample("4h")` or
            `resample("MS")`: at the `"period_end"`, at the `"period_start"`, or at the close of the first bar, which
            has its `"label"`. Without it, such labels are refused unless they or their values tell.
        prices: `"adjusted"` if the prices include all splits and dividends, so that none is applied and no fall is
            taken for a split. `"raw"` if they are as they were traded. Default: what the data show.
        rule: The strategy: a function as for `@rule`, `@portfolio` or `@columns`, the path of a Python file relative to
            the working directory, or the name of a built-in rule. Default: the book's.
        params: Values for the strategy's parameters, such as `{"buy": 25}`. A book has these under `strategy.with`.
        allow: Codes of refusals that you have checked, such as `["split"]` for a fall that is a real crash. The result
            says what you confirmed. See docs/results.md.
        archive: Where the market data and news are: a folder, a file or `s3://BUCKET/PREFIX`. Default: the book's.
        start: Date or time at which the backtest begins, in UTC unless it has a time zone.
        end: Date or time before which the backtest ends.
        verdicts: An earlier run or an archive. The models' answers that it recorded are reused before any model is
            asked.
        cassette: Folder that caches model calls. A missing answer is requested from the model, and saved there. If
            such calls cost more than $1 in this process, the book needs a budget, as in `budget={"per_run_usd": 5}`.
        out: Folder in which to keep the results, such as `runs/first`. Without it, they are in a temporary folder that
            is deleted when Python exits.
        force: Whether to overwrite a run in `out` that has other settings or data, or your changes.
        log: `"decisions"` leaves the voters' questions and answers out of the log. That is faster, but the run cannot
            be audited.
        report: Whether to write `report.html`. By default it is written unless you pass `bars`.
        **changes: Settings that override the book's, such as `cash=50_000`. A dict changes only the settings that it
            names, and an entry of `instruments` only that instrument. Any other list replaces the whole list.

    Returns:
        The finished `Run`, with its metrics, trades and daily returns.

    Raises:
        QuorumError: The arguments, the book or the data are invalid, the strategy or the engine failed, or the figures
            would probably be wrong.
        KeyboardInterrupt: The run was interrupted. The message names the folder of the partial run.

    Example:
        run = quorum.backtest("examples/btc.yaml", end="2024-01-07", risk={"order_pct": 5})
        print(run.metrics["total_return_pct"])
    """
    if log not in ("full", "decisions"):
        raise BookError(f'log cannot be {log!r}; use "full" or "decisions", because the tables are read from the log')
    given = _Given(bars, _followed(signal, weights), series or {}, known_at, _stated(prices))
    with keyword_hints(changes):
        data, path, archive, caveats, naming, _, unused = _prepared(book, rule, params, changes, archive, given, out)
        data = with_allowed(data, allow)
        built = build_book(data, path)
    _warn(unused)
    sources = _in_zone(sources_of(built, path, archive, start, end, verdicts, cassette), naming)
    folder = _folder(built.name, built, sources, log) if out is None else Path(out)
    report = bars is None if report is None else report
    settings = BacktestOptions(
        **msgspec.structs.asdict(sources), out=folder, log=log, report=report, frame_caveats=caveats
    )
    with refusals_for_python(has_frames=bars is not None), _word(out, force=force):
        running = Replay(built, settings)
        _warn(running.cautions())
        ended = run_with_progress(running)
    if ended.interrupted:
        raise KeyboardInterrupt(f"the partial run is in {newest_run(folder)}")
    if out is None and callable(rule):
        folder = _renamed(folder, built.name, ended.log_sha256, RUN_FILES)
    run = Run(folder, naming)
    _warn((*running.unanswered, *Remarks.of("", run.caveats).shown("run.caveats")))
    return run


@keys_restored()
def sweep(
    book: BookLike | None = None,
    vary: Mapping[str, object] | None = None,
    *,
    bars: object = None,
    signal: object = None,
    weights: object = None,
    series: Mapping[str, object] | None = None,
    known_at: KnownAt | None = None,
    prices: Literal["adjusted", "raw"] | None = None,
    rule: Location | Function | None = None,
    params: Mapping[str, float] | None = None,
    allow: Collection[str] = (),
    archive: Location | None = None,
    start: str | date | None = None,
    end: str | date | None = None,
    verdicts: Location | None = None,
    cassette: Location | None = None,
    out: Location | None = None,
    force: bool = False,
    workers: int | None = None,
    validation: Mapping[str, object] | None = None,
    rank_by: str | Callable[[Any], float] | None = None,
    constraint: str | Callable[[Any], bool] | Sequence[str | Callable[[Any], bool]] | None = None,
    **changes: object,
) -> Sweep:
    """Backtest every combination of the given values (a grid search), and rank the results.

    Simple books are first screened in floats. The best settings and some random ones then run in the full engine, and
    the column `proved` says which. See docs/results.md.

    Args:
        book: Path of a book's YAML file, or a dict of settings. Default: a book derived from `bars`.
        vary: The values to try, by the path of a setting or the name of a strategy's parameter. The keys `"signal"` and
            `"weights"` take alternatives for those arguments: a dict by name, or a frame with one signal in each
            column.
        bars: Prices to use in place of an archive, as in `backtest`.
        signal: The position to hold after each bar, as in `backtest`.
        weights: Target fractions of equity, as in `backtest`.
        series: External data by name, as in `backtest`.
        known_at: When the values of labels that start periods are known, as in `backtest`.
        prices: Whether the prices are `"adjusted"` or `"raw"`, as in `backtest`.
        rule: The strategy, as in `backtest`. If it is a function and not a file, only one process is used.
        params: Values for the strategy's parameters that are not varied.
        allow: Codes of refusals that you have checked, as in `backtest`.
        archive: Where the market data and news are. Default: the book's.
        start: Date or time at which each backtest begins, in UTC unless it has a time zone.
        end: Date or time before which each backtest ends.
        verdicts: An earlier run or an archive whose recorded model answers are reused.
        cassette: Folder that caches model calls, as in `backtest`.
        out: Folder in which to keep the results. Without it, they are deleted when Python exits.
        force: Whether to overwrite a sweep in `out` that has other settings or data, or your changes.
        workers: Number of processes. Each loads the whole archive into memory. Default: this one, and two others if
            the sweep takes more than a few seconds.
        validation: How to test the choice out of sample, as in a matrix. With `{"method": "walk_forward",
            "train_days": 500, "test_days": 125}`, the best of each 500 trading days trades the next 125.
        rank_by: The objective, which decides `best` and the winner of each split: the name of a measure, such as
            `"sharpe"`, or a function of a row whose highest value wins, such as `lambda row: row.cagr_pct /
            row.turnover`. Default: the total return.
        constraint: What a combination must meet, or a list of such conditions: a comparison of varied settings,
            measures and numbers, such as `"fast < slow"` or `"max_drawdown_pct < 10"`, or a function of a row. A
            combination that its settings rule out is not run. One that its measures rule out cannot win.
        **changes: Settings that override the book's in all combinations.

    Returns:
        A `Sweep`, with one row per combination and a test of whether the best one is more than luck.

    Raises:
        QuorumError: The arguments, the book or the data are invalid.
        KeyboardInterrupt: The sweep was interrupted. The message names the file with the finished combinations.

    Example:
        swept = quorum.sweep("examples/btc.yaml", {"risk.order_pct": [5, 10]}, end="2024-01-04")
        unseen = quorum.backtest("examples/btc.yaml", start="2024-01-04", **swept.best)
    """
    if workers is not None and workers < 1:
        raise BookError(f"workers cannot be {workers}; use 1 or more")
    workers = 1 if callable(rule) else workers  # a function exists only in this process
    if vary is None and bars is not None and isinstance(book, Mapping):
        vary = book
        book = None
    matrix = read_validation(validation)
    goal = Goal.of(rank_by, constraint)
    varied, alternatives = read_vary(vary) if vary or validation is None else ({}, {})
    overruled = sorted(varied.keys() & {*paths_in(changes), *paths_in({"strategy.with": params})})
    _warn(unused_notes([IdleOption(path, "is a setting that the sweep varies") for path in overruled]))
    followed = _followed(signal, weights)
    followed += [(kind, {suffix_of(name): x for name, x in named.items()}) for kind, named in alternatives.items()]
    if callable(rule):  # a varied parameter needs no default
        changes |= {place: values[0] for place, values in varied.items() if place.startswith("strategy.with.")}
    given = _Given(bars, followed, series or {}, known_at, _stated(prices))
    with keyword_hints(changes):
        data, path, archive, caveats, naming, own, unused = _prepared(book, rule, params, changes, archive, given, out)
        data = in_sweep(with_allowed(data, allow), varied)
        built = build_book(data, path)
    _warn(unused)

    def sources(row: Book, span: Period) -> Sources:
        return _in_zone(_sources_over(row, path, archive, span, verdicts, cassette), naming)

    period = _span(start, end)
    inputs = built, sources(built, period), varied, matrix, goal.in_words()
    folder = _folder(f"{built.name}-sweep", *inputs) if out is None else Path(out)

    # What is wrong with one of several signals or tables of weights refuses only its rows.
    refused: dict[tuple[str, Scalar], Caveat] = {}
    for kind, name in ((kind, name) for kind, named in alternatives.items() for name in named):
        if refusal := unconfirmed(built, own[suffix_of(name)]):
            refused[kind, name] = refusal
            caveats = tuple(each for each in caveats or () if each not in own[suffix_of(name)])

    file = BookFile(data, partial(build_alternative, path=path), sources)
    kind = "sweep" if validation is None and rank_by is None else "experiment"
    plan = ExperimentPlan.of_book(file, varied, period, matrix=matrix, goal=goal, refused=refused, kind=kind)
    with (
        refusals_for_python(has_frames=bars is not None),
        _word(out, force=force),
        closing(local_pool(workers)) as pool,
    ):
        refuse_unconfirmed(built, caveats or ())
        experiment, written, _ = run_sweep(plan, folder, pool)
    if experiment.findings.is_interrupted:
        done = f"{len(experiment.rows)} of {plan.count_candidates()} settings are complete"
        raise KeyboardInterrupt(f"{done}, in {written / TABLE}")
    moved = [] if written == folder else [f"This sweep is in {written}; the more complete one is still in {folder}."]
    if out is None and any(map(callable, (rule, rank_by, *listed(constraint)))):
        written = _renamed(written, f"{built.name}-sweep", (written / STUDY).read_bytes(), STUDY_FILES[kind])
    of_frames = None if caveats is None else marked(built, caveats)
    swept = Sweep(written, experiment, goal.in_words(), of_frames, naming.zone if naming else None)
    _warn((*moved, *Remarks.of("", swept.caveats).shown("swept.caveats")))
    return swept


class _Given(NamedTuple):
    """The frames of a call."""

    bars: object
    followed: list[tuple[str, dict[str, object]]]
    """Each of `signal` and `weights` that was passed, with its alternatives by the suffix of their series."""
    series: Mapping[str, object]
    known_at: KnownAt | None
    prices: str


class _Prepared(NamedTuple):
    """A book's settings, the path of its file, its archive, and what is known of the frames in that."""

    settings: dict[str, Any]
    path: Path
    archive: Location | None
    caveats: tuple[Caveat, ...] | None
    """None without frames."""
    naming: Naming | None
    own_caveats: Mapping[str, list[Caveat]]
    """Those of the caveats that could refuse only one signal or table of weights, by its suffix."""
    unused: list[str]
    """A sentence for each argument that has no effect."""


def _followed(signal: object, weights: object) -> list[tuple[str, dict[str, object]]]:
    return [(kind, {"": each}) for kind, each in (("signal", signal), ("weights", weights)) if each is not None]


def _prepared(
    book: BookLike | None,
    rule: object,
    params: object,
    changes: Mapping[str, object],
    archive: Location | None,
    given: _Given,
    out: Location | None,
) -> _Prepared:
    """Save any frames. Return what to replay."""
    if hasattr(book, "shape"):  # other libraries take the prices first
        raise BookError("the first argument is a book, not prices; pass them by name: bars=FRAME, signal=COLUMN")
    unused: list[str] = []
    if given.bars is None and not (given.followed or given.series):
        # A function might date its values otherwise than the caller has said.
        idle = IdleOption("known_at", "is only for a call with `bars`", is_counted_on=callable(rule))
        unused = unused_notes([idle] if given.known_at else [], BookError)
        settings, path = changed_settings(book, rule, params, changes, archive)
        return _Prepared(_with_prices(settings, given.prices), path, archive, None, None, {}, unused)
    if given.bars is None or archive is not None:
        raise BookError("pass bars=FRAME and no archive, or add series to an archive with `quorum import series`")
    if len(given.followed) + (rule is not None) > 1:
        raise BookError("pass only one of signal, weights and rule; a rule reads other numbers from `series`")
    from quorum.research.frames.archive import FrameArchive  # noqa: PLC0415 - loads the importers

    rule = FOLLOWERS[given.followed[0][0]] if given.followed else rule
    frames = FrameArchive(
        given.bars,
        book,
        lambda own, place: parse_settings(*changed_settings(own, rule, params, changes, place)),
        given.known_at,
        given.prices,
    )
    own_caveats: dict[str, list[Caveat]] = {}
    for kind, alternatives in given.followed:
        add = frames.add_signal if kind == "signal" else frames.add_weights
        for suffix, each in alternatives.items():
            earlier = {caveat.finding for caveat in frames.caveats}
            add(each, suffix)
            own_caveats[suffix] = [x for x in frames.caveats if x.code in CONFIRMABLE and x.finding not in earlier]
    frames.add_series(given.series)
    strategy = as_strategy(rule) if callable(rule) else None
    if isinstance(strategy, ColumnsDefinition):
        rule = frames.shown_to(strategy, is_marked=isinstance(rule, ColumnsDefinition))
    elif given.known_at and not (given.followed or given.series):
        unused = unused_notes([IdleOption("known_at", "is only for signals, weights, series and functions of frames")])
    archive = frames.saved() if out is None else kept_beside(frames.saved(), Path(out))
    settings, path = changed_settings(frames.book, rule, params, changes, archive)
    if frames.has_suspects:
        frames.note_suspects_read(build_book(settings, path), frames.saved())
    settings = _with_prices(settings, given.prices)
    return _Prepared(settings, path, archive, tuple(frames.caveats), frames.naming(), own_caveats, unused)


def _stated(prices: object) -> str:
    """Return the argument `prices` as an instrument's setting. Raises BookError."""
    if prices is None or (isinstance(prices, str) and prices in ("adjusted", "raw")):
        return prices or ""
    raise BookError('prices must be "adjusted" or "raw"; a table of prices goes in `bars`')


def _with_prices(settings: dict[str, Any], prices: str) -> dict[str, Any]:
    """Return a book's settings, with `prices` for each instrument that does not state its own."""
    entries = settings.get("instruments")
    if not (prices and isinstance(entries, list)):
        return settings
    stated = [each | {"prices": each.get("prices") or prices} if isinstance(each, dict) else each for each in entries]
    return settings | {"instruments": stated}


def sources_of(
    book: Book,
    path: Path,
    archive: Location | None,
    start: str | date | None,
    end: str | date | None,
    verdicts: Location | None,
    cassette: Location | None,
) -> Sources:
    """Return a backtest's inputs: archive, period and recorded model answers. Raises BookError without an archive."""
    return _sources_over(book, path, archive, _span(start, end), verdicts, cassette)


def _span(start: str | date | None, end: str | date | None) -> Period:
    first, last = (None if at is None else str(at) for at in (start, end))
    return parse_span(first, last, ("start", "end"))


def _sources_over(
    book: Book, path: Path, archive: Location | None, span: Period, verdicts: Location | None, cassette: Location | None
) -> Sources:
    if archive is None and not book.archive:
        raise BookError(f"{path}: has no archive; set `archive` in the book, or pass archive=PATH")
    place, recorded = (None if each is None else fspath(each) for each in (archive, verdicts))
    if cassette is None:
        return Sources.of(book, path, place, span, recorded)

    COMMAND.open()
    return Sources.of(book, path, place, span, recorded, cassette=Path(cassette))


def _in_zone(sources: Sources, naming: Naming | None) -> Sources:
    return msgspec.structs.replace(sources, zone=naming.zone) if naming and naming.zone else sources


def _word(out: Location | None, *, force: bool) -> AbstractContextManager[None]:
    """State what a call may overwrite. Without `out`, its folder is a temporary one of this process."""
    return overwriting(force=force or out is None, option="force=True", named=None if out is None else Path(out))


def _folder(name: str, *inputs: object) -> Path:
    """Return a folder that depends on the inputs: variants of a book stay apart, and a repeated call adds none."""
    return scratch_folder() / f"{name}-{sha256(msgspec.json.encode(inputs, enc_hook=str)).hexdigest()[:10]}"


def _renamed(folder: Path, name: str, result: object, files: Collection[str]) -> Path:
    """Move a folder to one that also depends on its result. A function may read what its text does not show."""
    new = _folder(name, folder, result)
    move_result(folder, new, files)
    return new


def _warn(sentences: Iterable[str]) -> None:
    if text := "\n".join(dict.fromkeys(sentences)):
        warnings.warn(text, CaveatWarning, stacklevel=4)  # the caller, beyond `keys_restored`
