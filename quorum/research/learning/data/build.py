"""Builds a folder of examples from runs and files of labeled texts."""

from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from quorum.agents.policy.ways_of_asking import horizon_min
from quorum.archive.reader.archive import open_archive
from quorum.connectors.store.protocol import S3_PREFIX, place_of
from quorum.display import formats
from quorum.files.overwriting import check_new_folder
from quorum.files.untrusted_paths import file_sha256
from quorum.market.frame import Frame
from quorum.research.learning.data.concepts import concept_examples
from quorum.research.learning.data.examples import SPLITS, ExamplesManifest, TrainingExample, write_examples
from quorum.research.learning.data.headlines import headline_examples
from quorum.research.learning.data.runs import explanation_examples, outcome_examples, teacher_examples
from quorum.research.learning.data.splitting import default_starts, split_examples
from quorum.runs.log import log_sha256_of
from quorum.runs.replay_inputs import Replayed, local_places
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.book.book import Book
from quorum.schemas.errors import ArchiveError

SOURCE_DIGITS = 16
MS_PER_MIN = 60_000


class Recipe(NamedTuple):
    """The sources of a set of training examples, and the times at which it is split for validation and test, in ns."""

    runs: Sequence[Path] = ()
    labeled: Sequence[Path] = ()
    labeled_until: int = 0
    teacher: str = ""
    """Model whose answers label the questions, instead of their outcomes."""
    horizon_ms: int = 0
    """How far ahead an outcome is measured, in trading time; 0 follows the books of the runs."""
    starts: tuple[int, int] | None = None
    """Start of the validation and of the test period; by default, each has a tenth of the dated examples."""


def build_examples(recipe: Recipe, out: Path, on_source: Callable[[], None] = lambda: None) -> ExamplesManifest:
    """Write a new folder of examples. Raises ArchiveError, and writes nothing, if a split would be empty."""
    check_new_folder(out)
    runs = [_with_full_log(root) for root in recipe.runs]
    recipe = recipe._replace(horizon_ms=recipe.horizon_ms or _horizon_ms([run.book() for run in runs]))
    found: list[TrainingExample | None] = []
    sources: dict[str, str] = {}
    for path in recipe.labeled:
        source = file_sha256(path)[:SOURCE_DIGITS]
        sources[source] = path.name
        found += headline_examples(path, source, recipe.labeled_until)
        on_source()
    for run in runs:
        source = log_sha256_of(run.root)[:SOURCE_DIGITS]
        sources[source] = run.book().name
        found += _of_run(run, source, recipe)
        on_source()
    examples = [example for example in found if example is not None]
    if len(examples) < len(found) and not any(example.kind == "outcome" for example in examples):
        raise ArchiveError(
            f"no question has a price after {recipe.horizon_ms // MS_PER_MIN:,} minutes; set --horizon-min to a"
            " multiple of the time between questions, and replay a live session of daily bars first"
        )
    validation_from, test_from = recipe.starts or default_starts(examples)
    splits, dropped = split_examples(examples, validation_from, test_from)
    dropped["no price after the horizon"] = len(found) - len(examples)
    for split in SPLITS:
        if not splits[split]:
            times = [example.at for example in examples if example.at]
            span = f", from {formats.moment(min(times))} to {formats.moment(max(times))}" if times else ""
            raise ArchiveError(
                f"none of {len(examples):,} examples{span} is left for the {split} split; add data, or move the splits"
            )
        if split != "test":
            splits[split] = [replace(example, request=None) for example in splits[split]]
    manifest = ExamplesManifest(
        horizon_ms=recipe.horizon_ms,
        sources=sources,
        validation_from=validation_from,
        test_from=test_from,
        dropped=dict(sorted((+dropped).items())),
    )
    return write_examples(out, splits, manifest)


def _with_full_log(root: Path) -> RunDir:
    if (run := RunDir(root)).log_mode() != "full":
        raise ArchiveError(f"{root}: is not a run with a full log; replay a book with --log full")
    return run


def _horizon_ms(books: Sequence[Book]) -> int:
    """Return the horizon over which the model will be scored, or the time to the next question if that is longer."""
    minutes = (max(horizon_min(book), book.analysts.every_min, book.features.bar_s // 60) for book in books)
    return max(minutes, default=60) * MS_PER_MIN


def _of_run(run: RunDir, source: str, recipe: Recipe) -> Iterator[TrainingExample | None]:
    if recipe.teacher:
        yield from teacher_examples(run, source, recipe.teacher)
        return
    yield from outcome_examples(run, source, recipe.horizon_ms * NS_PER_MS, _frames(run))
    yield from explanation_examples(run, source)
    yield from concept_examples(_frames(run), run.book().features.bar_s, source)


def _frames(run: RunDir) -> Iterator[Frame]:
    if (replayed := Replayed.read(run.root)) is None:  # a live session's folder names no archive
        return
    is_remote = replayed.archive.startswith(S3_PREFIX)
    places = [place_of(replayed.archive)] if is_remote else local_places(replayed.archive, run.root)
    if not places:
        raise ArchiveError(f"{run.root}: its archive {replayed.archive} is gone; restore it, or replay the book again")
    yield from open_archive(places[0], run.book(), replayed.start_ns, replayed.end_ns).split_adjusted_frames()
