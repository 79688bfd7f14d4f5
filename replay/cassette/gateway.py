"""The model gateway of a replay: answers requests from the record, or from an offline voter, or not at all.

A recorded verdict costs nothing, but its event contains the recorded figures. The log of a replay therefore equals the
log that it replays, byte for byte. Each answer arrives after its own latency, even past the deadline. Outside models
are never called here: `replay.cassette.ask_models` asks them beforehand.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from decimal import Decimal
from hashlib import sha256
from pathlib import Path

from msgspec.structs import replace

from quorum.connectors.voters import Answer, Failure, Voter
from quorum.replay.cassette.question_bills import QuestionBills
from quorum.replay.cassette.recorded import Key, RecordedVerdicts, Verdict, is_answer
from quorum.runs.answer_coverage import AnswerCoverage, lack_of
from quorum.runs.cassette import RunMark, read_entries
from quorum.schemas.base import NS_PER_MS, NS_PER_S, derived_id
from quorum.schemas.book.book import Book
from quorum.schemas.errors import BookError, QuorumError
from quorum.schemas.events.verdicts import NOTHING, FailReason, VerdictFailed, VerdictGiven, VerdictRequested


class NotRecordedError(QuorumError):
    """An outside model has no recorded answer to a question, and the book is set to ask it."""


class Asked:
    """Answers and failures of the model calls that were made for a run."""

    def __init__(self, recorded: RecordedVerdicts) -> None:
        """`recorded` contains the cassette's verdicts; new ones are added to it."""
        self.recorded = recorded
        self.requests: set[str] = set()
        """Ids of the requests that were answered for this run."""
        self.unusable = 0
        """Number of those answers that are no vote."""
        self.failed: dict[Key, VerdictFailed] = {}
        """Requests that were not sent, or that failed without a result to keep, by model, parameters and prompt."""
        self.calls: Counter[str] = Counter()
        self.cost_usd: dict[str, Decimal] = {}
        self.run_usd = NOTHING
        """Cost of all calls of the recording, with those of its interrupted or killed attempts."""
        self.coverage: dict[str, AnswerCoverage] = {}
        """How each model has answered all questions of the recorded span, including those asked earlier."""
        self.servers: set[tuple[str, str, str]] = set()
        """Model, parameters and server of the answers that `load_asked` has read."""
        self.bills = QuestionBills()


class ReplayGateway:
    """Supplies the models' answers in a backtest, from recordings or built-in voters.

    No answer depends on earlier requests.
    """

    def __init__(
        self,
        book: Book,
        recorded: RecordedVerdicts,
        voters: Mapping[str, Voter],
        asked: Asked | None = None,
    ) -> None:
        """`voters` maps the book's model names to offline voters, which answer requests that have no recorded answer.

        Answers in `asked` are used if `recorded` has none.
        """
        self._book = book
        self._recorded = recorded
        self._asked = Asked(RecordedVerdicts()) if asked is None else asked
        is_asking = book.on_unrecorded not in ("fail", "hold")
        self._voters = {name: voter for name, voter in voters.items() if is_asking and name in book.models}
        self._coverage: dict[str, AnswerCoverage] = defaultdict(AnswerCoverage)
        self._parameters = parameters_of(book)
        self._billed: set[Key] = set()
        self._last: dict[str, tuple[Answer, Verdict]] = {}
        """Each offline voter's last answer, and its verdict. One without texts gives the same answer for days."""

    @property
    def coverage(self) -> dict[str, AnswerCoverage]:
        """Counts by model, sorted by name, for `summary.json`."""
        for model, calls in self._asked.calls.items():
            count = self._coverage[model]
            count.cost_usd = self._asked.cost_usd.get(model, NOTHING)
            count.calls = calls
        return dict(sorted(self._coverage.items()))

    def answer(self, request: VerdictRequested) -> Verdict:
        """Return the verdict on a request, observed at the request's time plus its latency.

        Without a recorded answer, raises QuorumError if the book sets `on_unrecorded: fail`, NotRecordedError if it
        sets `ask` and the model is an outside one, and BookError if the book does not define the model.
        """
        model = request.model
        count = self._coverage[model]
        parameters = self._parameters.get(model, "")
        count.requests += 1  # even if this raises, because an audit goes on with the run's own verdict
        if parameters and (lack := lack_of(self._book, request)):
            count.lacking[lack] = count.lacking.get(lack, 0) + 1
        if found := self._recorded.find(request, parameters) or self._asked.recorded.find(request, parameters):
            verdict = as_answer_to(found, request)
            if request.id in self._asked.requests:
                count.asked += 1
            else:
                count.recorded += 1
                count.recorded_cost_usd += verdict.cost_usd
        elif model in self._voters:
            answer = self._voters[model].answer(request, (request.deadline_at - request.observed_at) / NS_PER_S)
            if (last := self._last.get(model)) and last[0] is answer:
                verdict = as_answer_to(last[1], request, request.prompt_sha256)
            else:
                verdict = answered(request, answer, self._book.models[model].latency_ms)
                self._last[model] = answer, verdict
            count.asked += 1
        else:
            verdict = self._failure(request)
            count.unanswered += 1
            count.over_budget += verdict.reason == "over_budget"
        if parameters:
            self._count_lost_calls(request, count)
        if type(verdict) is VerdictFailed:
            count.failed[verdict.reason] = count.failed.get(verdict.reason, 0) + 1
            count.first_failure = count.first_failure or verdict.detail
        elif verdict.observed_at > request.deadline_at:
            count.late += 1
        if type(verdict) is VerdictGiven and verdict.model_version:
            count.versions[verdict.model_version] = count.versions.get(verdict.model_version, 0) + 1
        return verdict

    def _count_lost_calls(self, request: VerdictRequested, count: AnswerCoverage) -> None:
        """Add what was paid for a question without leaving an answer, once for all requests with the same prompt."""
        key = self.key(request)
        if key not in self._billed and (lost_usd := self._asked.bills.lost_usd(request, self._asked.failed.get(key))):
            self._billed.add(key)
            count.lost_usd = (count.lost_usd or NOTHING) + lost_usd

    def key(self, request: VerdictRequested) -> Key:
        """Return the key under which a request's answer is recorded."""
        return request.model, self._parameters.get(request.model, ""), request.prompt_sha256

    def _failure(self, request: VerdictRequested) -> VerdictFailed:
        """Return why a request has no answer and what asking has cost, or raise as `answer` says."""
        book = self._book
        model = request.model
        if book.on_unrecorded == "fail":
            raise QuorumError(
                f"book {book.name}: no recorded verdict of model {model!r} for question {request.question} on"
                f" {request.instrument} (prompt {request.prompt_sha256[:12]}); record one, or set on_unrecorded to ask"
                " or hold"
            )
        if model not in book.models or (book.on_unrecorded == "ask" and not book.models[model].is_outside):
            known = ", ".join(sorted(book.models)) or "none"
            raise BookError(
                f"book {book.name}: analysts.models names {model!r}, which is not under models ({known}); add it"
            )
        latency_ms = book.models[model].latency_ms
        if book.on_unrecorded != "ask":
            return failed(request, "not_recorded", latency_ms)
        if paid := self._asked.failed.get(self.key(request)):
            # Without the parameters, so that a replay of this run's log does not take it for other requests' answer.
            failure = failed_like(paid, request, latency_ms)
            return replace(
                failure, prompt_tokens=paid.prompt_tokens, reply_tokens=paid.reply_tokens, cost_usd=paid.cost_usd
            )
        raise NotRecordedError(
            f"book {book.name}: model {model!r} has no recorded answer to question {request.question} on"
            f" {request.instrument}; add --cassette DIR to ask it and record the answer, or set on_unrecorded to"
            " fallback or hold"
        )


def parameters_of(book: Book) -> dict[str, str]:
    """Return the parameter digest of each outside model, by its name in the book."""
    outside = [name for name, model in book.models.items() if model.is_outside]
    if not outside:
        return {}
    from quorum.connectors.models.provider import parameters_in  # noqa: PLC0415 - most books do not need it

    return {name: parameters_in(book, name) for name in outside}


def answered(request: VerdictRequested, answer: Answer, latency_ms: int) -> Verdict:
    """Convert an answer into the verdict on a request, observed `latency_ms` after it."""
    reply = answer.said
    at = request.observed_at + latency_ms * NS_PER_MS
    if isinstance(reply, Failure):
        return with_costs(failed_like(reply, request, latency_ms), answer)
    cause, place = request.origin
    given = VerdictGiven(  # in steps: CPython passes more than 15 keywords in a dictionary, which takes far longer
        id=verdict_id(request.id, request.model),
        key=request.instrument,
        occurred_at=at,
        observed_at=at,
        book=request.book,
        cause=cause,
        place=place,
        question=request.question,
        instrument=request.instrument,
        model=request.model,
        prompt_sha256=request.prompt_sha256,
        latency_ms=latency_ms,
        action=reply.action,
        confidence=reply.confidence,
        size_hint=reply.size_hint,
    )
    given = replace(
        given,
        stop_price=reply.stop_price,
        target_price=reply.target_price,
        horizon_ms=reply.horizon_ms,
        weights=reply.weights,
        keeps=reply.keeps,
        reasoning=reply.reasoning,
        key_factors=reply.key_factors,
        risk_note=reply.risk_note,
        reply_sha256=answer.reply_sha256,
        parameters_sha256=answer.parameters_sha256,
        model_version=answer.model_version,
        prompt_tokens=answer.prompt_tokens,
        reply_tokens=answer.reply_tokens,
        cost_usd=answer.cost_usd,
    )
    return replace(given, session=answer.session) if answer.session else given


def with_costs(failure: VerdictFailed, paid: Answer | Verdict) -> VerdictFailed:
    """Return a failure with the parameters, tokens and cost of the calls that led to it."""
    fields = "parameters_sha256", "prompt_tokens", "reply_tokens", "cost_usd", "session"
    return replace(failure, **{name: getattr(paid, name) for name in fields})


def failed(request: VerdictRequested, reason: FailReason, latency_ms: int, detail: str = "") -> VerdictFailed:
    """Return the verdict for a request without a usable answer, observed `latency_ms` after it."""
    at = request.observed_at + latency_ms * NS_PER_MS
    cause, place = request.origin
    return VerdictFailed(
        id=verdict_id(request.id, request.model),
        key=request.instrument,
        occurred_at=at,
        observed_at=at,
        book=request.book,
        cause=cause,
        place=place,
        question=request.question,
        instrument=request.instrument,
        model=request.model,
        reason=reason,
        detail=detail,
        prompt_sha256=request.prompt_sha256,
        latency_ms=latency_ms,
    )


def failed_like(failure: Failure | VerdictFailed, request: VerdictRequested, latency_ms: int) -> VerdictFailed:
    """Return the verdict that gives a request the same failure: its reason, code, facts and words."""
    verdict = failed(request, failure.reason, latency_ms, failure.detail)
    return replace(verdict, code=failure.code, http_status=failure.http_status)


def as_answer_to(recorded: Verdict, request: VerdictRequested, prompt_sha256: str = "") -> Verdict:
    """Reuse a model's recorded answer for a new request.

    Only its ids and times change, and its digest if one is given.
    """
    at = request.observed_at + recorded.latency_ms * NS_PER_MS
    cause, place = request.origin
    return replace(
        recorded,
        id=verdict_id(request.id, recorded.model),
        key=request.instrument,
        occurred_at=at,
        observed_at=at,
        book=request.book,
        seq=0,
        cause=cause,
        place=place,
        question=request.question,
        instrument=request.instrument,
        prompt_sha256=prompt_sha256 or recorded.prompt_sha256,
    )


def verdict_id(request: str, model: str) -> str:
    """Return the id of a model's answer to a request."""
    return derived_id(request, f"gateway:{model}", 0)


def load_asked(cassette: Path) -> Asked:
    """Read a cassette, which may not exist yet. Raises ArchiveError with the position of any damage."""
    asked = Asked(RecordedVerdicts())
    servers = dict[str, str]()
    for place, _, what in read_entries(cassette):
        asked.bills.add(what)
        if isinstance(what, RunMark) and not what.ended:
            servers = what.servers
        elif isinstance(what, VerdictGiven | VerdictFailed) and is_answer(what):
            asked.recorded.add(place, what)
            if what.model in servers:
                asked.servers.add((what.model, what.parameters_sha256, servers[what.model]))
    return asked


def servers_of(book: Book) -> dict[str, str]:
    """Return a digest of the address of each hosted model that the book asks."""
    hosted = (name for name in book.asked if book.models[name].is_hosted)
    return {name: sha256(book.models[name].endpoint.rstrip("/").encode()).hexdigest()[:16] for name in hosted}


def of_other_servers(book: Book, asked: Asked) -> Iterator[str]:
    """Yield a notice for each model with recorded answers from another address than the book's."""
    parameters = parameters_of(book)
    for name, server in servers_of(book).items():
        if any((model, digest) == (name, parameters[name]) and at != server for model, digest, at in asked.servers):
            yield (
                f"answers of {name!r} that were recorded at another endpoint are reused; if that was another model,"
                " rename this one in the book."
            )
