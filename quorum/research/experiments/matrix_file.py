"""Reads a MATRIX.yaml and the books that it names."""

from collections.abc import Callable
from functools import partial
from itertools import chain, pairwise
from pathlib import Path

import msgspec

from quorum.books.combinations import MEASURING, check_comparable, settings_of
from quorum.books.consent import agreed_in, with_consent
from quorum.books.files import build_book, read_settings
from quorum.books.overrides import overruled_by_sweep, parse_vary
from quorum.connectors.store.protocol import place_of
from quorum.files.strict_yaml import InvalidFileError, read_yaml
from quorum.replay.settings import Period, Sources
from quorum.reports.measures.sweep_goal import Goal
from quorum.research.experiments.folds import joined
from quorum.research.experiments.matrix_schema import Matrix
from quorum.research.experiments.plan import BookFile, ExperimentPlan, Window
from quorum.runs.time_span import parse_span
from quorum.schemas.book.book import Book
from quorum.schemas.book.idle import in_sweep
from quorum.schemas.book.logins import refuse_logins
from quorum.schemas.errors import BookError
from quorum.schemas.mismatch import Mismatch
from quorum.user_code.trust import is_own_budget


def load_plan(
    path: Path, folder: Path, overrides: list[str] | None = None, warn: Callable[[str], None] = lambda _: None
) -> ExperimentPlan:
    """Read an experiment's YAML file and the books that it names. Raises BookError with the file and the reason.

    `folder` is that of the results. `overrides` are the `PATH=VALUE` texts of `--set`, which apply to every book.
    `warn` reports any unused ones.
    """
    try:
        matrix = msgspec.convert(read_yaml(path), Matrix)
        refuse_logins(matrix)
        periods = _periods(matrix)
        goal = Goal.of(matrix.rank_by, matrix.constraint)
        varied = {
            name: parse_vary(f"{name}={values}", "parameter")[1] if isinstance(values, str) else values
            for name, values in matrix.parameters.items()
        }
        settings = settings_of(varied)
        others = [*chain(matrix.search.parameters if matrix.search else (), *matrix.models.values())]
        check_comparable(others)
    except msgspec.ValidationError as error:
        mismatch = Mismatch.of(error)
        raise BookError(f"{mismatch.sentence}; see docs/results.md", code=mismatch.code).in_file(path) from None
    except BookError as error:
        error.reworded(f"{error}; see docs/results.md")
        raise error.in_file(path) from None
    except InvalidFileError as error:
        raise BookError(f"{error}; see docs/results.md").in_file(path) from None
    for note in overruled_by_sweep(overrides, [*varied, *others]):
        warn(note)
    is_own = is_own_budget(path)
    cassette = (path.parent / matrix.cassette).resolve() if matrix.cassette else None
    archive = matrix.archive and place_of(matrix.archive)
    if isinstance(archive, Path):
        archive = str((path.parent / archive).resolve())
    books = {}
    built = []
    for name in matrix.books:
        file = path.parent / name
        data = in_sweep(read_settings(file, overrides, archive or None), [*varied, *others])
        if not is_own:  # a stranger's matrix could name the user's book, and raise its limits
            data = with_consent(data, set(agreed_in(data)) - {*varied, *others})
        book = build_book(data, file)
        books[name] = BookFile(data, partial(build_book, path=file), partial(_sources, file, archive, cassette))
        books[name].sources(book, (None, None))  # refuses a book without an archive
        built.append(book)
    for setting in MEASURING:
        if len({getattr(book, setting) for book in built}) > 1:
            raise BookError(f"{path}: its books differ in {setting}, so they are measured differently; use one value")
    return ExperimentPlan(
        path.stem,
        matrix,
        books,
        settings,
        joined(periods, list(books.values())),
        built[0].periods_per_year,
        is_budget_agreed=is_own and matrix.budget_usd is not None,
        goal=goal,
        cassette=cassette or (folder / "cassette").resolve(),
    )


def _sources(file: Path, archive: str, cassette: Path | None, book: Book, period: Period) -> Sources:
    """Return a book's inputs, with absolute paths, because workers may run in another folder."""
    return Sources.of(book, file, archive or None, period, None, cassette=cassette).resolved()


def _periods(matrix: Matrix) -> tuple[Window, ...]:
    spans = (parse_span(period.start, period.end, ("from", "to")) for period in matrix.periods)
    periods = sorted(spans, key=lambda span: span[0] or 0)
    if any(end is None or start is None or start < end for (_, end), (start, _) in pairwise(periods)):
        raise BookError("periods overlap, so some days would count twice; end each before the next begins")
    return tuple(Window(*span) for span in periods)
