"""Writes a run or the export of a live book into a folder, and says what would be lost with the run that is there."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from decimal import Decimal
from functools import partial
from pathlib import Path

import msgspec

from quorum.files.overwriting import check_new_folder, check_overwrite, is_named, loss_of_edits
from quorum.runs.atomic_folder import PARTIAL, NewFolder, is_failed_write
from quorum.runs.cassette import is_cassette
from quorum.runs.label import LABEL, Label
from quorum.runs.log import JOURNAL, SUMS
from quorum.runs.replay_inputs import Replayed, local_places
from quorum.runs.rundir import BOOK, FAILED, FIGURES, LOG, REPLAYED, REPORT, RUN_FILES, SUMMARY, RunDir
from quorum.schemas.book.book import Book
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError

_COMPARED_BYTES = 1 << 20


class _Cost(msgspec.Struct):
    cost_usd: Decimal = Decimal(0)
    recorded_cost_usd: Decimal = Decimal(0)


class _Facts(msgspec.Struct):
    coverage: dict[str, _Cost] = {}


class _Summary(msgspec.Struct):
    """The part of a run's summary that says what its models' answers have cost."""

    run: _Facts = msgspec.field(default_factory=_Facts)


def check_replaceable(out: Path, book: Book, inputs: Replayed) -> None:
    """Raise ArchiveError if a backtest into `out` would lose something, unless the user agrees."""
    _check_is_run(out)
    loss = irreplaceable(out)
    if not loss and (out / SUMMARY).is_file() and (is_named(out) or (out / LABEL).is_file()):
        loss = "" if _is_repeated(out, book, inputs) else "contains a run with other settings or data"
    check_overwrite(out, loss or loss_of_edits(out, RUN_FILES))


def irreplaceable(folder: Path) -> str:
    """Return what a folder has that no backtest can make again, or an empty string."""
    if not (folder / BOOK).is_file():
        return ""
    if not (folder / REPLAYED).is_file():
        return "is the record of a live or paper book" if (folder / LOG).is_dir() else f"has a {BOOK} that is no run's"
    return "has the only copy of answers that were paid for" if _has_only_answers(folder) else ""


@contextmanager
def new_run(out: Path, book: Book, inputs: Replayed, is_partial: Callable[[], bool]) -> Iterator[Path]:
    """Yield a folder to write a backtest to. At the end, it replaces an earlier run in `out`.

    A run that `is_partial` at the end replaces none, and goes to `out/partial` instead. If a run fails, its log is
    kept: in `out`, or in `out/failed` if `out` has a completed run or the record of a live book. Raises ArchiveError,
    and changes nothing, if `check_replaceable` does, or if `out` cannot be written.
    """
    check_replaceable(out, book, inputs)
    with NewFolder(out, RUN_FILES) as new:
        with _keeping_failed_log(new):
            yield new.path
        _publish(new, PARTIAL if (out / BOOK).is_file() and is_partial() else "")


@contextmanager
def new_export(out: Path) -> Iterator[Path]:
    """Like `new_run`, for the log of a live book. It replaces on its own only an earlier export that it continues."""
    _check_is_run(out)
    if (out / REPLAYED).is_file():
        check_overwrite(out, "contains a backtest")
    with NewFolder(out, RUN_FILES) as new:
        with _keeping_failed_log(new):
            yield new.path
        if (out / BOOK).is_file() and not (out / REPLAYED).is_file() and not _continues(new.path, out):
            check_overwrite(out, f"{irreplaceable(out)}, which this export does not continue")
        _publish(new, "")


def _check_is_run(out: Path) -> None:
    if out.is_dir() and not (out / BOOK).is_file():
        check_new_folder(out, lacks=f"run (there is no {BOOK})")


@contextmanager
def _keeping_failed_log(new: NewFolder) -> Iterator[None]:
    out = new.out
    is_live_record = (out / BOOK).is_file() and not (out / REPLAYED).is_file()
    try:
        yield
    except BaseException as error:
        if (new.path / LOG / SUMS).is_file() and not is_failed_write(error):
            for name in FIGURES:
                (new.path / name).unlink(missing_ok=True)
            subfolder = FAILED if is_live_record or (out / SUMMARY).is_file() else ""
            new.publish(subfolder)
            if subfolder:
                error.add_note(f"its log is in {out / subfolder}, and the previous run is still in {out}")
        raise


def _publish(new: NewFolder, subfolder: str) -> None:
    if not subfolder and (new.out / LABEL).is_file():  # the name and the note stay
        Label.read(new.out).show_in(new.path / REPORT)
    new.publish(subfolder)


def _is_repeated(run: Path, book: Book, inputs: Replayed) -> bool:
    with suppress(ArchiveError):  # a run that cannot be read is a different one
        return RunDir(run).book() == book and Replayed.read(run) == inputs
    return False


def _has_only_answers(run: Path) -> bool:
    """Return whether a backtest's log has paid answers whose cassette or source is gone."""
    with suppress(OSError, ArchiveError, *UNREADABLE):
        costs = msgspec.json.decode((run / SUMMARY).read_bytes(), type=_Summary).run.coverage.values()
        inputs = Replayed.read(run)
        if inputs and any(each.cost_usd or each.recorded_cost_usd for each in costs):
            sources = [each for each in local_places(inputs.verdicts, run) if each != run.resolve()]
            is_elsewhere = sources or any(map(is_cassette, local_places(inputs.cassette, run)))
            return not (is_elsewhere or "://" in inputs.verdicts) and RunDir(run).log_mode() == "full"
    return False


def _continues(export: Path, earlier: Path) -> bool:
    """Return whether an export's journal begins with all of an earlier one."""
    new, old = (folder / LOG / f"{JOURNAL}.jsonl" for folder in (export, earlier))
    if not (old.is_file() and new.is_file()):
        return False
    with old.open("rb") as old_file, new.open("rb") as new_file:
        blocks = iter(partial(old_file.read, _COMPARED_BYTES), b"")
        return all(block == new_file.read(len(block)) for block in blocks)
