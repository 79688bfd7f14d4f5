"""Records answers through a provider's batch API, which costs about half and may take a day.

A batch has a file in the cassette from before it is sent until its answers are recorded, so whichever recording comes
next collects it instead of paying again. If the provider's receipt was lost, the batch is looked for at the provider.
"""

import os
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from logging import getLogger
from pathlib import Path
from secrets import token_hex
from typing import TYPE_CHECKING, Protocol, cast

import msgspec

from quorum.connectors.budget import CappedBudget, OverBudgetError
from quorum.connectors.models import ModelClient
from quorum.connectors.models.prompts import render
from quorum.connectors.models.provider import FREE, OTHERS, CallError, Reply
from quorum.connectors.voters import Answer, Failure
from quorum.files.atomic_writes import atomic_write
from quorum.schemas.base import NS_PER_S
from quorum.schemas.codec import UNREADABLE
from quorum.schemas.errors import ArchiveError, FileAccess, QuorumError
from quorum.schemas.events.verdicts import ModelCallEnded, ModelCallStarted, VerdictRequested

if TYPE_CHECKING:  # it needs the extra `models`
    from quorum.connectors.models.http import HttpProvider

SUFFIX = ".batch"
MAX_REQUESTS = 50_000
MAX_BYTES = 150_000_000
"""OpenAI takes 50,000 requests and 200 MB in a batch; Anthropic takes more."""
POLL_S = 30.0
MAX_FAILED_POLLS = 10
LISTED_WITHIN_S = 900.0
"""A batch that the provider does not list this long after it was sent has never arrived."""
CLOCK_ERROR_S = 3600.0
Results = Mapping[str, Reply | CallError]
log = getLogger("quorum.recording")


class QuestionBatch(msgspec.Struct, kw_only=True):
    """Questions to one model that are with its provider, or on their way there."""

    name: str
    model: str
    parameters_sha256: str
    latency_ms: int
    """Of a direct call to the model. The batch's answers are replayed with it."""
    calls: dict[str, tuple[VerdictRequested, ModelCallStarted]] = {}
    sent_at: int = 0
    id: str = ""
    """The provider's; empty until it has confirmed the batch."""


class Ledger(Protocol):
    """What the batch API needs from a recording session: charging its budget, and storing the answers."""

    budget: CappedBudget
    ended: set[str]
    """Ids of the calls that earlier processes have recorded to their end."""

    def record_call(self, event: ModelCallStarted | ModelCallEnded) -> None:
        """Log the start or the end of a model call, and update the costs."""

    def record_answer(self, request: VerdictRequested, answer: Answer, latency_ms: int) -> None:
        """Save a model's answer in the cassette, and make it available to the replay."""


class Batches:
    """Sends and collects a cassette's requests to providers' batch APIs. No other model call may run meanwhile."""

    def __init__(self, root: Path, ledger: Ledger, clients: Mapping[str, ModelClient]) -> None:
        """Take over what earlier recordings have sent to these models. Raises ArchiveError if a file is damaged."""
        self._root = root
        self._ledger = ledger
        self._clients = clients
        models = {(name, client.parameters) for name, client in clients.items()}
        self._open = {path: each for path, each in _read(root) if (each.model, each.parameters_sha256) in models}
        self.invalid: set[tuple[str, str]] = set()
        """Model and prompt of each invalid answer. Only a direct call can have it corrected."""

    def send(self, requests: Sequence[VerdictRequested], latencies_ms: Mapping[str, int]) -> bool:
        """Send each model one batch, as far as the budget allows. Return whether any was sent. Raises QuorumError."""
        batches = {
            model: QuestionBatch(
                name=token_hex(12), model=model, parameters_sha256=self._clients[model].parameters, latency_ms=ms
            )
            for model, ms in latencies_ms.items()
        }
        bodies = defaultdict[str, dict[str, object]](dict)
        sizes = defaultdict[str, int](int)
        for request in requests:
            client = self._clients[request.model]
            batch = batches[request.model]
            if len(batch.calls) == MAX_REQUESTS or sizes[batch.model] > MAX_BYTES:
                continue
            rendered = render(request)
            key = f"{batch.name}-{len(batch.calls)}"
            started = client.start_event(request, rendered, 1, client.reply_limit, in_batch=True)
            try:
                hold = self._ledger.budget.reserve(batch.model, started.worst_cost_usd, started.observed_at)
            except OverBudgetError:
                continue
            self._ledger.budget.attach(hold, started)
            batch.calls[key] = request, started
            bodies[batch.model][key] = self._provider(batch).body(rendered, client.reply_limit)
            sizes[batch.model] += len(msgspec.json.encode(bodies[batch.model][key]))
        for model, each in bodies.items():
            self._submit(batches[model], each)
        return bool(bodies)

    def _submit(self, batch: QuestionBatch, bodies: Mapping[str, object]) -> None:
        path = self._root / f"{batch.name}{SUFFIX}"
        batch.sent_at = time.time_ns()
        _write(path, batch)
        self._open[path] = batch
        for _, started in batch.calls.values():
            self._book(started)
        try:
            batch.id = self._provider(batch).submit(batch.name, bodies)
        except CallError as error:
            # After any other error, such as a 500, the batch may exist.
            was_turned_away = not error.may_retry or error.outcome == "throttled" or error.code == "no_connection"
            if error.reply == FREE and was_turned_away:
                self._close(path, {OTHERS: error})
        else:
            _write(path, batch)

    def collect(self, stopping: threading.Event) -> None:
        """Wait for all open batches and record their results. Raises QuorumError if a provider keeps failing."""
        for path, batch in list(self._open.items()):
            log.warning(
                "waiting for a batch of %s questions to model %s, which may take a day; Ctrl-C loses nothing",
                len(batch.calls),
                batch.model,
            )
            if (results := self._awaited(path, stopping)) is not None:
                self._close(path, results)

    def _awaited(self, path: Path, stopping: threading.Event) -> Results | None:
        batch = self._open[path]
        failures = 0
        while not stopping.is_set():
            try:
                if (results := self._results(batch)) is not None:
                    return results
                failures = 0
            except CallError as error:
                failures += 1
                if failures == MAX_FAILED_POLLS or (error.reply == FREE and not error.may_retry):
                    raise QuorumError(
                        f"model {batch.model!r}: its batch cannot be read: {error.detail}; run the command again"
                        f" later, or delete {path} to pay for its questions again"
                    ) from None
            stopping.wait(POLL_S)
        return None

    def _results(self, batch: QuestionBatch) -> Results | None:
        provider = self._provider(batch)
        sent_s = batch.sent_at / NS_PER_S
        if batch.id:
            return provider.results(batch.id)
        is_overdue = time.time() > sent_s + LISTED_WITHIN_S
        found = [provider.results(id) for id in provider.find(batch.name, len(batch.calls), sent_s - CLOCK_ERROR_S)]
        for results in found:
            if results and (OTHERS in results or results.keys() & batch.calls.keys()):
                return results
        lost = CallError("unavailable", "it has not reached the provider", FREE)
        return {OTHERS: lost} if is_overdue and None not in found else None

    def _close(self, path: Path, results: Results) -> None:
        """Record each answer before the end of its call, so that a kill between the two loses neither."""
        batch = self._open.pop(path)
        others = results.get(OTHERS) or CallError("unavailable", "the batch has no result for this question")
        for key, (request, started) in batch.calls.items():
            if started.id not in self._ledger.ended:
                answer, ended = self._clients[batch.model].from_batch(request, started, results.get(key, others))
                if isinstance(answer.said, Failure) and answer.said.reason == "unparsable":
                    self.invalid.add((batch.model, request.prompt_sha256))
                else:
                    self._ledger.record_answer(request, answer, batch.latency_ms)
                self._ledger.budget.take_over(started)
                self._book(ended)
        path.unlink()
        if OTHERS in results:
            raise QuorumError(
                f"model {batch.model!r}: its batch has failed, at no cost: {others}; run the command again, with a"
                f" shorter span, or without models.{batch.model}.batch"
            )

    def _book(self, event: ModelCallStarted | ModelCallEnded) -> None:
        self._ledger.budget.apply(event, in_run=True)
        self._ledger.record_call(event)

    def _provider(self, batch: QuestionBatch) -> HttpProvider:
        return cast("HttpProvider", self._clients[batch.model].provider)  # no other kind may have `batch`


def submitted(cassette: Path) -> int:
    """Return the number of questions in the batches that have not been collected. Raises ArchiveError."""
    return sum(len(batch.calls) for _, batch in _read(cassette))


def _read(root: Path) -> Iterator[tuple[Path, QuestionBatch]]:
    for path in sorted(root.glob(f"*{SUFFIX}")):
        try:
            yield path, msgspec.json.decode(path.read_bytes(), type=QuestionBatch)
        except (OSError, *UNREADABLE):
            raise ArchiveError(
                f"{path}: cannot be read; restore it, or delete it to pay for its questions again"
            ) from None


def _write(path: Path, batch: QuestionBatch) -> None:
    with FileAccess(path, "written"), atomic_write(path) as part, part.open("wb") as file:
        file.write(msgspec.json.encode(batch))
        file.flush()
        os.fsync(file.fileno())
