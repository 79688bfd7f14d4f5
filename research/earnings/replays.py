"""Replays coalitions of a run's voters, once the coalition of all has reproduced the run."""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from functools import cache, partial
from itertools import zip_longest

import msgspec

from quorum import jit
from quorum.agents.common.money import CENT, exact, quantize, subtract
from quorum.formats import moment
from quorum.replay.difference.changes import Change, changed_book
from quorum.replay.difference.whatif import same_inputs
from quorum.replay.pool import DIED, run_in_order
from quorum.replay.sweep import Sources
from quorum.reports.pages.compare import Finished
from quorum.research.earnings.coalitions import Coalitions, Played
from quorum.schemas.book.book import Book
from quorum.schemas.codec import encode
from quorum.schemas.errors import BookError, DivergedError, QuorumError
from quorum.schemas.events.execution import OrderFilled
from quorum.storage.archive.files import Place
from quorum.storage.log import JOURNAL
from quorum.storage.rundir import EARNINGS, RunDir

Silent = frozenset[str]
"""Names a coalition by the voters that are not in it."""
NOBODY: Silent = frozenset()


def replay_coalitions(
    run: Finished, wanted: Sequence[Silent], archive: Place | None, workers: int, advance: Callable[[int], None]
) -> dict[Silent, Played]:
    """Return the results of these coalitions and of the full one. `advance` is called with 1 after each replay.

    Raises DivergedError if the full coalition does not reproduce the run, and BookError if another cannot be replayed.
    """
    book = changed_book(run.book, Change())
    if book.analysts.screen in book.analysts.models and book.consensus.learns:
        raise BookError(
            f"{run.folder}: a screen that also votes cannot be silenced if votes are weighted or calibrated; replay the"
            f" book without {book.analysts.screen} in analysts.models, or with equal and uncalibrated votes"
        )
    if book.rollout.candidates:
        raise BookError(
            f"{run.folder}: the voters change during a rollout, so they have no fixed shares; replay the book without"
            " rollout.candidates"
        )
    order = list(dict.fromkeys((NOBODY, *wanted)))
    results: dict[Silent, Played] = {}
    with closing(_play_all(book, _sources(run, archive), order, workers)) as plays:
        for silent, played in zip(order, plays, strict=True):
            if not silent:
                _check_reproduced(run, played)
            elif unknown := played.unanswered - results[NOBODY].unanswered:
                raise BookError(
                    f"{run.folder}: with {', '.join(sorted(silent))} silent, the book asks {min(unknown)[0]} questions"
                    " that have no recorded answer, because they show its trades; replay it without rag.show_to_models"
                )
            results[silent] = played._replace(fills=[])  # only the check needs them, and they take the most memory
            advance(1)
    return results


def _sources(run: Finished, archive: Place | None) -> Sources:
    inputs = same_inputs(run, run.folder / EARNINGS, archive)
    return Sources(
        archive=inputs.archive,
        start_ns=inputs.start_ns,
        end_ns=inputs.end_ns,
        verdicts=inputs.verdicts,
        cassette=None if inputs.log == "full" else inputs.cassette,  # it may have gained answers that the run lacked
    )


def _check_reproduced(run: Finished, played: Played) -> None:
    difference = _difference(run, played)
    if difference:
        advice = (
            "`quorum audit` shows whether its data, its files or Quorum have changed"
            if run.summary.log == "full"
            else "it did not log its answers, and their recording may have changed; replay it with --log full"
        )
        raise DivergedError(f"{run.folder}: all voters together do not reproduce the run ({difference}); {advice}")


def _difference(run: Finished, played: Played) -> str:
    """Return how a replay differs from the run, or an empty string."""
    missing = played.unanswered.total() - sum(each.unanswered for each in run.coverage().values())
    if missing > 0:
        return f"{missing:,} answers are missing"
    for logged, again in zip_longest(RunDir(run.folder).events(JOURNAL, OrderFilled), played.fills):
        if logged != again:
            return f"the fills differ from {moment(min(each.occurred_at for each in (logged, again) if each))} UTC"
    stated = quantize(subtract(exact(run.summary.end_equity), run.book.cash), CENT)
    return "" if played.profit == stated else f"the profit is {played.profit} instead of {stated}"


def _play_all(book: Book, sources: Sources, order: Sequence[Silent], workers: int) -> Generator[Played, None, None]:
    if workers == 1:
        with jit.repeated(len(order)):
            coalitions = Coalitions(book, sources)
        yield from (_play(coalitions, silent) for silent in order)
        return
    with closing(run_in_order(partial(_play_in_worker, encode(book), sources), order, workers)) as plays:
        for played in plays:
            if played is None:
                raise QuorumError(f"a replay failed: {DIED}; use fewer workers")
            yield played


def _play(coalitions: Coalitions, silent: Silent) -> Played:
    try:
        return coalitions.play(silent)
    except QuorumError as error:
        raise BookError(f"with {', '.join(sorted(silent)) or 'no voter'} silent, the replay fails: {error}") from None


def _play_in_worker(book: bytes, sources: Sources, silent: Silent) -> Played:
    return _play(_coalitions_of_worker(book, sources), silent)


@cache
def _coalitions_of_worker(book: bytes, sources: Sources) -> Coalitions:
    return Coalitions(msgspec.json.decode(book, type=Book), sources)
