"""Reads a MATRIX.yaml and the books that it names."""

from collections.abc import Callable
from functools import partial
from itertools import chain, pairwise
from pathlib import Path
from typing import get_args

import msgspec

from quorum.books.consent import agreed_in, with_consent
from quorum.books.files import archive_of, build_book, read_settings
from quorum.books.overrides import overruled_by_sweep, parse_vary
from quorum.connectors.store.protocol import place_of
from quorum.files.strict_yaml import InvalidFileError, read_yaml
from quorum.reports.measures.sweep_outcomes import RankBy
from quorum.research.experiments.combinations import MEASURING, check_comparable, settings_of
from quorum.research.experiments.folds import joined
from quorum.research.experiments.matrix_schema import Matrix
from quorum.research.experiments.plan import BookFile, ExperimentPlan, Window
from quorum.runs.time_span import parse_span
from quorum.schemas.book.idle import in_sweep
from quorum.schemas.book.logins import refuse_logins
from quorum.schemas.errors import BookError
from quorum.schemas.mismatch import Mismatch
from quorum.user_code.trust import is_own_budget


def load_plan(
    path: Path, overrides: list[str] | None = None, warn: Callable[[str], None] = lambda _: None
) -> ExperimentPlan:
    """Read an experiment's YAML file and the books that it names. Raises BookError with the file and the reason.

    `overrides` are the `PATH=VALUE` texts of `--set`, which apply to every book. `warn` reports any unused ones.
    """
    try:
        matrix = msgspec.convert(read_yaml(path), Matrix)
        refuse_logins(matrix)
        periods = _periods(matrix)
        varied = {
            name: parse_vary(f"{name}={values}", "parameter")[1] if isinstance(values, str) else values
            for name, values in matrix.parameters.items()
        }
        settings = settings_of(varied)
        others = [*chain(matrix.search.parameters if matrix.search else (), *matrix.models.values())]
        check_comparable(others)
    except msgspec.ValidationError as error:
        mismatch = Mismatch.of(error)
        hint = f"use one of {', '.join(get_args(RankBy))}" if mismatch.place == "rank_by" else "see docs/results.md"
        raise BookError(f"{mismatch.sentence}; {hint}", code=mismatch.code).in_file(path) from None
    except (InvalidFileError, BookError) as error:
        raise BookError(f"{error}; see docs/results.md").in_file(path) from None
    for note in overruled_by_sweep(overrides, [*varied, *others]):
        warn(note)
    is_own = is_own_budget(path)
    books = {}
    built = []
    for name in matrix.books:
        file = path.parent / name
        data = in_sweep(read_settings(file, overrides, matrix.archive or None), [*varied, *others])
        if not is_own:  # a stranger's matrix could name the user's book, and raise its limits
            data = with_consent(data, set(agreed_in(data)) - {*varied, *others})
        book = build_book(data, file)
        archive = place_of(matrix.archive) if matrix.archive else archive_of(book, file.absolute(), None)
        if isinstance(archive, Path):  # workers may run in another folder
            archive = (path.parent / archive).resolve()
        books[name] = BookFile(data, partial(build_book, path=file), archive)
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
    )


def _periods(matrix: Matrix) -> tuple[Window, ...]:
    spans = (parse_span(period.start, period.end, ("from", "to")) for period in matrix.periods)
    periods = sorted(spans, key=lambda span: span[0] or 0)
    if any(end is None or start is None or start < end for (_, end), (start, _) in pairwise(periods)):
        raise BookError("periods overlap, so some days would count twice; end each before the next begins")
    return tuple(Window(*span) for span in periods)
