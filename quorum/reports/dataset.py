"""Exports questions, answers and outcomes as a dataset for fine-tuning: one line per question, split by time.

Training ends a full horizon before validation begins, so that no training outcome depends on prices of the validation
period. See `purging` and docs/training.md.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from hashlib import sha256
from itertools import compress
from pathlib import Path
from typing import Any, Literal, NamedTuple

import msgspec

from quorum.connectors.models.answers import ANSWER_SCHEMA
from quorum.connectors.models.mask import BASE, masked_close, scaled
from quorum.connectors.models.prompts import Rendered, render, sent_sha256
from quorum.files.overwriting import check_new_folder
from quorum.reports.purging import purged_split, start_of_newest
from quorum.runs.atomic_folder import NewFolder
from quorum.runs.log import JOURNAL, log_sha256_of
from quorum.runs.rundir import RunDir
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import ArchiveError
from quorum.schemas.events.accounting import OutcomeMeasured
from quorum.schemas.events.verdicts import ASKED_LATER, QuestionAsked, VerdictGiven, VerdictRequested, requests_of

TRAIN = "train.jsonl"
VALIDATION = "validation.jsonl"
MANIFEST = "manifest.json"
BEDROCK_VERSION = "bedrock-conversation-2024"
Format = Literal["chat", "openai", "bedrock"]
Label = Literal["correct", "hold", "unmeasured", "wrong"]
LABELS: tuple[Label, ...] = ("correct", "hold", "unmeasured", "wrong")
"""Outcomes of an answer. HOLD predicts nothing, and the horizon of `unmeasured` answers ends after their run. If
several models answered a question, the answer whose label comes first here is used."""


class DatasetExample(NamedTuple):
    """A question, a model's answer, and its outcome."""

    request: VerdictRequested
    verdict: VerdictGiven
    outcome: OutcomeMeasured | None
    prompt: Rendered

    @property
    def asked_at(self) -> int:
        """Time of the question, in ns."""
        return self.request.observed_at

    @property
    def until(self) -> int:
        """Time at which the outcome was known, in ns; without an outcome, the time of the answer."""
        return self.outcome.observed_at if self.outcome else self.verdict.observed_at

    @property
    def label(self) -> Label:
        """How the answer turned out: "correct", "wrong", "hold", or "unmeasured" if no outcome is known."""
        if self.verdict.action == "HOLD":
            return "hold"
        if self.outcome is None:
            return "unmeasured"
        return "correct" if self.outcome.correct else "wrong"


class DatasetSplit(NamedTuple):
    """Training and validation examples, each in time order."""

    train: list[DatasetExample]
    validation: list[DatasetExample]
    purged: int
    """Number of examples in neither set, because their horizon may reach into the validation period."""
    at: int
    """Start of the validation period, in ns; 0 if there is none."""
    gap_ns: int
    """Longest horizon, in ns. Training ends this long before validation begins."""


# Reading


def read_examples(runs: Iterable[Path], model: str = "") -> list[DatasetExample]:
    """Return the answers of one model, or of all, in these runs: one per question, in time order.

    Raises ArchiveError if a run kept no questions, or if there is no answer.
    """
    found: dict[str, DatasetExample] = {}
    models: set[str] = set()
    for root in runs:
        for example in _of_run(RunDir(root)):
            models.add(example.verdict.model)
            if model in ("", example.verdict.model):
                key = sent_sha256(example.prompt)
                found[key] = min(found.get(key, example), example, key=_preference)
    if not found:
        named = f"no answer from {model!r}, only from {', '.join(sorted(models))}" if models else "no model's answer"
        raise ArchiveError(f"the runs contain {named}, so there is nothing to export")
    return sorted(found.values(), key=lambda example: (example.asked_at, example.request.id))


def _of_run(run: RunDir) -> Iterator[DatasetExample]:
    if run.log_mode() != "full":
        raise ArchiveError(f"{run.root}: its log has no questions and answers; replay it with --log full")
    requests = requests_of(run.events("verdict-requests", QuestionAsked))
    outcomes = {outcome.prediction: outcome for outcome in run.events("portfolio", OutcomeMeasured)}
    for verdict in run.events(JOURNAL, VerdictGiven):
        if verdict.question.startswith(ASKED_LATER):  # the model may have known the outcome
            continue
        request = requests.get(verdict.request_id)
        if request is None:
            raise ArchiveError(f"{run.root}: the log lacks the question of verdict {verdict.id}; it may be truncated")
        yield DatasetExample(request, _on_shown_scale(verdict, request), outcomes.get(verdict.id), render(request))


def _on_shown_scale(verdict: VerdictGiven, request: VerdictRequested) -> VerdictGiven:
    """Return a verdict with its stop and take-profit on the scale of the prompt, which may be masked."""
    close = masked_close(request)
    if close is None:
        return verdict
    stop, target = (each and round(scaled(each, close, BASE), 8) for each in (verdict.stop_price, verdict.target_price))
    return msgspec.structs.replace(verdict, stop_price=stop, target_price=target)


def _preference(example: DatasetExample) -> tuple[int, int, float, str]:
    verdict = example.verdict
    return LABELS.index(example.label), example.asked_at, -verdict.confidence, verdict.model


# Splitting


def split(examples: Sequence[DatasetExample], share: float, at: int | None = None) -> DatasetSplit:
    """Split by time: questions from `at` on are for validation, or the newest `share` of them if `at` is None.

    Raises ArchiveError if one side would be empty. A share of 0 makes no validation set.
    """
    ordered = sorted(examples, key=lambda example: (example.asked_at, example.request.id))
    times = [example.asked_at for example in ordered]
    gap = max((example.until - example.asked_at for example in ordered), default=0)
    at = start_of_newest(times, share) if at is None else at
    if at is None:
        return DatasetSplit(ordered, [], 0, 0, gap)

    # Every example gets the longest horizon. Even a HOLD tells an outcome, if it was chosen over a wrong answer.
    periods = purged_split(times, [time + gap for time in times], [at])
    train = list(compress(ordered, periods == 0))
    validation = list(compress(ordered, periods == 1))
    if not train or not validation:
        side = "validate on" if train else "train on"
        raise ArchiveError(
            f"a split at {_time(at)} leaves nothing to {side}: the questions span {_time(ordered[0].asked_at)} to"
            f" {_time(ordered[-1].asked_at)}, and training ends {gap / NS_PER_S / 60:,.0f} min before the split"
        )
    return DatasetSplit(train, validation, len(ordered) - len(train) - len(validation), at, gap)


# Writing


def answer_of(verdict: VerdictGiven) -> dict[str, Any]:
    """Return the answer as the model would give it: the input of the tool call, or the JSON reply."""
    fields = {name: getattr(verdict, name) for name in ANSWER_SCHEMA["properties"]}
    return {name: value for name, value in fields.items() if value is not None}


def _chat(example: DatasetExample) -> dict[str, Any]:
    request = example.request
    verdict = example.verdict
    outcome = example.outcome
    names = ("return_pct", "horizon_ms", "correct", "best_pct", "worst_pct", "timeframe", "regime")
    measured = outcome and {name: value for name in names if (value := getattr(outcome, name)) is not None}
    return {
        "messages": [
            {"role": "system", "content": example.prompt.system},
            {"role": "user", "content": example.prompt.user},
            {"role": "assistant", "content": _json(answer_of(verdict))},
        ],
        "metadata": {
            "model": verdict.model,
            "model_version": verdict.model_version,
            "prompt_version": request.prompt_version,
            "instrument": request.instrument,
            "asked_at": _time(request.observed_at),
            "label": example.label,
            "outcome": measured,
        },
    }


def _openai(example: DatasetExample) -> dict[str, Any]:
    """Format for OpenAI, whose models are asked for a JSON reply, not for a tool call."""
    return {"messages": _chat(example)["messages"]}


def _bedrock(example: DatasetExample) -> dict[str, Any]:
    return {
        "schemaVersion": BEDROCK_VERSION,
        "system": [{"text": example.prompt.system}],
        "messages": [
            {"role": "user", "content": [{"text": example.prompt.user}]},
            {"role": "assistant", "content": [{"text": _json(answer_of(example.verdict))}]},
        ],
    }


FORMATS: Mapping[Format, Callable[[DatasetExample], dict[str, Any]]] = {
    "chat": _chat,
    "openai": _openai,
    "bedrock": _bedrock,
}


class DatasetFile(msgspec.Struct, frozen=True, kw_only=True):
    """The name, size, digest and line counts of one file of a fine-tuning dataset."""

    name: str
    lines: int
    bytes: int
    sha256: str
    counts: dict[str, dict[str, int]]
    """Lines by model and label."""


class DatasetManifest(msgspec.Struct, frozen=True, kw_only=True):
    """Contents of a dataset and how it was made. The same runs and settings give the same bytes."""

    format: Format
    runs: tuple[str, ...]
    """Digest of each run's log."""
    model: str
    only: str
    split_at: str
    purge_gap_s: float
    purged: int
    prompt_versions: tuple[str, ...]
    files: tuple[DatasetFile, ...]


def export(
    runs: Sequence[Path], out: Path, form: Format, share: float, at: int | None, only: str, model: str
) -> DatasetManifest:
    """Export runs' questions and answers as a fine-tuning dataset in a new folder, and return its manifest.

    Questions from `at` on, in ns, are for validation, or else the newest `share` of them. `only` is "all" or "correct",
    and `model` selects one model unless it is empty. Raises ArchiveError, and writes nothing, if there is nothing to
    export.
    """
    check_new_folder(out)
    examples = [example for example in read_examples(runs, model) if only == "all" or example.label == "correct"]
    if not examples:
        raise ArchiveError("no answer in the runs turned out correct, so there is nothing to export; use --only all")
    parts = split(examples, share, at)
    files = [(TRAIN, parts.train), (VALIDATION, parts.validation)]
    with NewFolder(out, (TRAIN, VALIDATION, MANIFEST)) as new:
        manifest = DatasetManifest(
            format=form,
            runs=tuple(log_sha256_of(root) for root in runs),
            model=model,
            only=only,
            split_at=_time(parts.at) if parts.at else "",
            purge_gap_s=parts.gap_ns / NS_PER_S,
            purged=parts.purged,
            prompt_versions=tuple(sorted({example.request.prompt_version for example in examples})),
            files=tuple(_write(new.path / name, found, FORMATS[form]) for name, found in files if found),
        )
        (new.path / MANIFEST).write_bytes(msgspec.json.format(msgspec.json.encode(manifest)) + b"\n")
        new.publish()
    return manifest


def _write(
    path: Path, examples: Sequence[DatasetExample], line_of: Callable[[DatasetExample], dict[str, Any]]
) -> DatasetFile:
    data = b"".join(msgspec.json.encode(line_of(example)) + b"\n" for example in examples)
    path.write_bytes(data)
    counts: dict[str, dict[str, int]] = {}
    for (model, label), count in sorted(Counter((each.verdict.model, each.label) for each in examples).items()):
        counts.setdefault(model, {})[label] = count
    return DatasetFile(
        name=path.name, lines=len(examples), bytes=len(data), sha256=sha256(data).hexdigest(), counts=counts
    )


def _json(value: object) -> str:
    return msgspec.json.encode(value).decode()


def _time(ns: int) -> str:
    return datetime.fromtimestamp(ns // NS_PER_S, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
