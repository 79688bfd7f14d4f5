"""The audit: repeats a run from its inputs and requires the same bytes.

A replay is repeated completely, simulated exchange included, by the engine that made it. Its log is compared instead of
written. A live session got its prices, texts, answers and fills from outside: they are read from the journal, and the
agents' decisions are rebuilt. docs/audit.md lists what is proven and what is taken on trust.
"""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

from quorum.archive.reader.files import Place
from quorum.connectors.store.protocol import place_of
from quorum.replay.audit.live import RebuiltSpan, audit_live
from quorum.replay.audit.log import Audited
from quorum.replay.audit.replay import Repeated
from quorum.replay.audit.targets import AllowedCode
from quorum.runs.log import JOURNAL, NOT_AUDITABLE
from quorum.runs.replay_inputs import Replayed, local_places
from quorum.runs.rundir import BOOK, RunDir
from quorum.schemas.book.contradictions import contradictions
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.market import MARKET_EVENTS
from quorum.user_code.consent import admitted


def audit(
    run_dir: Path,
    archive: Place | None = None,
    code: Sequence[Path] = (),
    *,
    archive_changed: bool = False,
    on_progress: Callable[[int, int], None] = lambda _done, _total: None,
    rebuilt: Sequence[RebuiltSpan] = (),
) -> Audited:
    """Audit a run. `archive` is the location of its market data, if that has moved since the replay.

    `code` are the user's copies of the book's strategy and risk file, which are then run again. Without them, the
    journal's targets are taken on trust, unless they come from a rule of the library. If they raise where the log of a
    failed replay ends, the result has that error. `archive_changed` trusts what the summary says about the archive.
    For a live session, `on_progress` receives the number of records done, and their total. If the session
    has just been read from a lake, `rebuilt` is what its `Extent` has already made of the journal.

    Raises DivergedError at the first difference, StoppedError if an agent fails (again), and ArchiveError if the log
    cannot be read or was not kept in full.
    """
    run = RunDir(run_dir)
    log_mode = run.log_mode()
    if log_mode != "full":
        raise ArchiveError(f"{run_dir}: {NOT_AUDITABLE[log_mode]}; replay the book with --log full")
    book = run.book()
    for field, wrong in contradictions(book):
        raise ArchiveError(f"{run.root / BOOK}: {wrong}, at `{field}`")

    # Only a live session has its market data in its journal. A replay needs its archive.
    replayed = Replayed.read(run_dir)
    counts = run.counts(JOURNAL)
    is_live = any(kind.__name__ in counts for kind in MARKET_EVENTS)
    place = archive
    if archive is None and replayed is not None and not is_live:
        place = place_of(replayed.archive)
        if isinstance(place, str):
            raise ArchiveError(
                f"{run_dir}: its archive is in a bucket, which is read only if you name it; add --archive {place}"
            )
        # A relative path may be meant from a folder above the run, if that is no longer the working directory.
        place = next(filter(Path.exists, [place, *local_places(replayed.archive, run_dir)]), None)
        if place is None:
            raise ArchiveError(
                f"{replayed.archive}: the archive of {run_dir} was not found; name its new location with --archive"
            )

    allowed = AllowedCode(admitted(code))
    with ExitStack() as opened:
        if place is None or is_live:
            total = sum(counts.values())
            return audit_live(run_dir, book, allowed, counts, opened, lambda seq: on_progress(seq, total), rebuilt)
        return Repeated(run, book, allowed, replayed, place, counts, opened).audited(archive_changed=archive_changed)
