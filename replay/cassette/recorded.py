"""Recorded verdicts: each belongs to one model and one prompt, and answers that prompt in every replay.

A damaged line raises an error with its position. It is never treated as a missing answer, which would cause new model
calls.
"""

from bisect import bisect_right, insort
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from pathlib import Path
from typing import Literal

import msgspec

from quorum.archive.reader.files import EVERYTHING, Place, tables
from quorum.archive.reader.listing import ALWAYS
from quorum.archive.reader.locate import find_files
from quorum.archive.reader.prefetching import prefetch
from quorum.files.size_limits import file_lines
from quorum.files.untrusted_paths import check_plain
from quorum.runs.cassette import is_cassette, read_cassette
from quorum.runs.rundir import BOOK, RunDir
from quorum.schemas.base import NS_PER_MS, Event
from quorum.schemas.book.book import Book
from quorum.schemas.codec import UNREADABLE, decode
from quorum.schemas.errors import ArchiveError, BookError, RefusedError
from quorum.schemas.events.verdicts import NOTHING, VerdictFailed, VerdictGiven, VerdictRequested

Verdict = VerdictGiven | VerdictFailed
Key = tuple[str, str, str]
"""Model, parameters_sha256, and either prompt_sha256 or the id of a request."""
NO_ANSWERS = frozenset({"not_recorded", "over_budget"})
"""Failure reasons that mean that no model was asked."""
_NO_JOURNAL = "missing, so this run has no recorded verdicts; replay it with --log full"
_TYPES = frozenset({"VerdictGiven", "VerdictFailed"})
_GIVEN = b'{"type":"VerdictGiven",'
"""How most lines begin. They need not be parsed twice."""


class _Head(msgspec.Struct):
    type: str


_head = msgspec.json.Decoder(_Head)


class RecordedVerdicts:
    """Verdicts in memory, by model, parameters and prompt.

    The same prompt may have been asked more than once, with different answers. A request gets the answer to that very
    request; otherwise the latest answer to its prompt that was requested no later than now; otherwise the earliest one.
    This choice does not depend on earlier requests, so a resumed run gets the same answers. A voter that took steps may
    have read more than its prompt, so its answer holds only for the time at which it was asked.

    Failures with reason `not_recorded` or `over_budget` mark a missing answer and are ignored. Answers that a model
    gave with other parameters are not used either.
    """

    def __init__(self, verdicts: Iterable[tuple[str, Verdict]] = ()) -> None:
        """Add pairs of position and verdict. Raises ArchiveError if two contradict each other."""
        self._by_key: dict[Key, list[Verdict]] = {}
        self._by_request: dict[tuple[str, str, str, str], Verdict] = {}
        for place, verdict in verdicts:
            self.add(place, verdict)

    @classmethod
    def load(cls, path: Place) -> RecordedVerdicts:
        """Read the verdicts of a run's folder (`log/journal.jsonl`), a cassette, or an archive (topic `verdicts`).

        An archive without that topic has none. Raises ArchiveError, with the position, if the folder does not exist or
        an entry cannot be read.
        """
        if isinstance(path, str):
            return cls(_of_archive(path))
        check_plain(path)
        journal = path / "log" / "journal.jsonl"
        if journal.is_file():
            return cls(_of_journal(journal))
        if is_cassette(path):
            return cls(verdicts_of(read_cassette(path)))
        if (path / "log").is_dir():
            raise ArchiveError(f"{journal}: {_NO_JOURNAL}")
        return cls(_of_archive(path))

    def __len__(self) -> int:
        """Return the number of verdicts."""
        return sum(map(len, self._by_key.values()))

    def find(self, request: VerdictRequested, parameters: str = "") -> Verdict | None:
        """Return the recorded answer to a request, or None if there is none.

        `parameters` is the digest of the model's current parameters, or empty for an offline voter. A failure without
        such a digest occurred before the model was called, and answers only its own request.
        """
        if not self._by_key:
            return None
        exact = self._by_request.get((request.model, parameters, request.id, request.prompt_sha256))
        if exact is None and parameters:
            exact = self._by_request.get((request.model, "", request.id, request.prompt_sha256))
            exact = exact if isinstance(exact, VerdictFailed) else None
        if exact is not None:
            return exact
        answers = self._by_key.get((request.model, parameters, request.prompt_sha256))
        if not answers:
            return None
        found = answers[max(0, bisect_right(answers, request.observed_at, key=_asked_at) - 1)]
        return None if found.session and _asked_at(found) != request.observed_at else found

    def answers(self, request: VerdictRequested, parameters: str = "") -> Sequence[Verdict]:
        """Return every recorded answer to a request's prompt."""
        return self._by_key.get((request.model, parameters, request.prompt_sha256), ())

    def mean_tokens(self, model: str, field: Literal["prompt_tokens", "reply_tokens"]) -> int:
        """Return the mean number of prompt or reply tokens in a model's recorded answers, or 0 if it is unknown."""
        counts: list[int] = [getattr(verdict, field) for verdict in self._billed(model)]
        return sum(counts) // len(counts) if counts else 0

    def most_billed(self, model: str) -> tuple[int, Decimal]:
        """Return the most reply tokens and the highest cost in USD of a model's recorded answers, or zeros."""
        billed = self._billed(model)
        return max((x.reply_tokens for x in billed), default=0), max((x.cost_usd for x in billed), default=NOTHING)

    def _billed(self, model: str) -> list[Verdict]:
        return [x for (name, _, _), each in self._by_key.items() if name == model for x in each if x.reply_tokens]

    def add(self, place: str, verdict: Verdict) -> None:
        """Add a verdict. Raises ArchiveError, with its position, if it contradicts another or has no prompt digest."""
        if not _was_asked(verdict):
            return
        if not verdict.prompt_sha256:
            raise ArchiveError(
                f"{place}: verdict {verdict.id} has no prompt_sha256, so it cannot be matched to a question"
            )
        model = verdict.model
        parameters = verdict.parameters_sha256
        if verdict.request_id:  # under other settings, the same request may have had another prompt
            earlier = self._by_request.setdefault(
                (model, parameters, verdict.request_id, verdict.prompt_sha256), verdict
            )
            if earlier is not verdict:
                if _content(earlier) == _content(verdict):
                    return
                raise ArchiveError(
                    f"{place}: verdict {verdict.id} of {model!r} contradicts {earlier.id}, which answers the"
                    f" same request {verdict.request_id}; keep one of them"
                )
        answers = self._by_key.setdefault((model, parameters, verdict.prompt_sha256), [verdict])
        if answers[0] is not verdict:
            insort(answers, verdict, key=_order)


class RepeatedVerdicts(RecordedVerdicts):
    """Supplies a run's recorded model answers when the run is repeated with a change.

    While requests come in the original order, the log is streamed. The first different request loads all of it into
    memory.
    """

    def __init__(self, run: Path) -> None:
        """Raise ArchiveError if the run has no journal. `find` raises it on reaching a damaged line."""
        super().__init__()
        check_plain(run)
        self._journal = run / "log" / "journal.jsonl"
        self._is_loaded = False
        if not self._journal.is_file():
            raise ArchiveError(f"{self._journal}: {_NO_JOURNAL}")
        self._unread = _of_journal(self._journal)
        self._ahead: dict[str, Verdict] = {}
        """Verdicts that overtook one to an earlier request, by request."""

    def find(self, request: VerdictRequested, parameters: str = "") -> Verdict | None:
        """Return the original run's recorded answer to a request, if it has one."""
        if not self._is_loaded:
            own = self._next(request)
            asked = (request.model, parameters, request.prompt_sha256)
            if own and _was_asked(own) and (own.model, own.parameters_sha256, own.prompt_sha256) == asked:
                return own
            super().__init__(_of_journal(self._journal))
            self._is_loaded = True
            self._unread = iter(())
            self._ahead = {}
        return super().find(request, parameters)

    def _next(self, request: VerdictRequested) -> Verdict | None:
        """Return the verdict with a request's id, unless another comes first after the deadline."""
        if request.id in self._ahead:
            return self._ahead.pop(request.id)
        for _, verdict in self._unread:
            if verdict.request_id == request.id:
                return verdict
            if verdict.observed_at > request.deadline_at:
                break
            self._ahead[verdict.request_id] = verdict
        return None


def _was_asked(verdict: Verdict) -> bool:
    return type(verdict) is not VerdictFailed or verdict.reason not in NO_ANSWERS


def _order(verdict: Verdict) -> tuple[int, str]:
    return _asked_at(verdict), verdict.id


def _asked_at(verdict: Verdict) -> int:
    return verdict.observed_at - verdict.latency_ms * NS_PER_MS


def _content(verdict: Verdict) -> Verdict:
    """Remove the fields that a journal adds, so that archived and journaled copies of a verdict are equal."""
    return msgspec.structs.replace(verdict, book="", seq=0)


def verdicts_of(entries: Iterable[tuple[str, Event]]) -> Iterator[tuple[str, Verdict]]:
    """Yield the models' answers among a cassette's pairs of position and event."""
    for place, event in entries:
        if isinstance(event, VerdictGiven | VerdictFailed) and is_answer(event):
            yield place, event


def is_answer(verdict: Verdict) -> bool:
    """Return whether a result came from the model itself, unlike a timeout or an exhausted budget.

    Only those are cached.
    """
    return isinstance(verdict, VerdictGiven) or verdict.reason in ("refused", "unparsable")


def _of_journal(path: Path) -> Iterator[tuple[str, Verdict]]:
    name = str(path)
    for number, line in enumerate(file_lines(path), start=1):
        place = f"{name}, line {number}"
        if not line.endswith(b"\n"):
            raise ArchiveError(f"{place}: the line is truncated; remove it, or use a complete journal")
        verdict = _verdict(place, line[:-1])
        if verdict is not None:
            yield place, verdict


def _of_archive(root: Place) -> Iterator[tuple[str, Verdict]]:
    files = [file for file in find_files(root, *ALWAYS) if file.kind == "verdicts"]
    for file in prefetch(files, EVERYTHING):
        payloads = (payload for table in tables(file) for payload in table["event"].to_pylist())
        for number, payload in enumerate(payloads, start=1):
            place = f"{file.place}, row {number}"
            verdict = _verdict(place, payload)
            if verdict is not None:
                yield place, verdict


def _verdict(place: str, payload: bytes) -> Verdict | None:
    """Read one event. Return None if it is valid but not a verdict."""
    try:
        if not payload.startswith(_GIVEN) and _head.decode(payload).type not in _TYPES:
            return None
        event = decode(payload)
    except (*UNREADABLE, RefusedError) as error:
        raise ArchiveError(f"{place}: invalid event: {error}; restore the file from a backup") from None
    assert isinstance(event, VerdictGiven | VerdictFailed)  # noqa: S101
    return event


def check_voters(run: Place | None, book: Book) -> list[str]:
    """Compare a book's voters with those of a recorded run.

    Return a warning for each whose recorded latency is used instead.

    Raises BookError if a voter has another kind, since recorded answers of built-in voters are matched only by name and
    prompt.
    """
    if not isinstance(run, Path) or not (run / BOOK).is_file():  # a cassette or an archive has no book
        return []
    recorded = RunDir(run).book().models
    warnings = []
    for name in book.asked:
        now = book.models[name]
        then = recorded.get(name)
        if then is None or now.is_outside or then.is_outside:  # an outside model's verdicts name its parameters
            continue
        if now.kind != then.kind:
            raise BookError(
                f"{run}: its model {name!r} is of kind {then.kind}, but the book's is {now.kind};"
                " rename it in the book, or omit --verdicts"
            )
        if now.latency_ms != then.latency_ms:
            warnings.append(
                f"models.{name}.latency_ms is {now.latency_ms:,}, but its recorded verdicts arrive after"
                f" {then.latency_ms:,} ms; omit --verdicts to see the effect"
            )
    return warnings
