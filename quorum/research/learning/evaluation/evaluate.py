"""Evaluates models on the test split, and records the result in the first one's folder and card."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path

import msgspec
import numpy as np

from quorum.connectors.models.own.llama import LlamaVoter
from quorum.connectors.voters import VOTERS
from quorum.display import formats
from quorum.files.atomic_writes import atomic_write
from quorum.reports.measures.no_trade import READS_PRICES
from quorum.research.learning.card import Card, Measurement, read_card, write_card
from quorum.research.learning.data.examples import VOTING, Kind, TrainingExample, read_manifest, read_split, sample
from quorum.research.learning.evaluation.metrics import Draws, rate
from quorum.research.learning.evaluation.scores import Table, distillation_table, score_table
from quorum.research.learning.evaluation.voters import (
    Ask,
    VoterVotes,
    always,
    injection_cases,
    model_asked,
    obeyed,
    offline_asked,
    votes_of,
)
from quorum.schemas.book.book import ModelSettings
from quorum.schemas.errors import ArchiveError
from quorum.user_code.weights import read_weights

EVALUATION = "evaluation.json"
FEW_CASES = 100


class Evaluation(msgspec.Struct, frozen=True, kw_only=True):
    """A trained model's scores on the test examples. In tables that compare voters, it is the first row."""

    data_sha256: str
    tables: dict[str, Table]
    """A table for each kind that votes, then `distillation` and `serving`."""
    cautions: list[str]


def evaluate(
    folders: Sequence[Path], data: Path, take: Mapping[Kind, int], on_progress: Callable[[int, int], None]
) -> Evaluation:
    """Score the trained models in `folders` on the test examples in `data`, and save the result in the first folder.

    `take` limits the number of examples of each kind. The first model's scores are also added to its model card, except
    on kinds of example that its training period overlaps. Raises ArchiveError if no example is left.
    """
    cards = {f"./{folder}" if str(folder) in VOTERS else str(folder): read_card(folder) for folder in folders}
    test = [example for example in sample(read_split(data, "test"), take) if example.kind in VOTING]
    if not test:
        raise ArchiveError(f"{data}: no example with a vote is left to test on; take more")
    models = {name: model_asked(_served(Path(name) / card.file)) for name, card in cards.items()}
    tables = compare(models, test, read_split(data, "train"), on_progress)
    digest = read_manifest(data).digest
    evaluation = Evaluation(data_sha256=digest, tables=tables, cautions=list(_cautions(cards, digest, test)))
    # Another evaluation may have added scores meanwhile.
    name = next(iter(cards))
    card = read_card(folders[0])
    seen = {example.kind for example in test if 0 < example.at <= card.data_until}
    scores = {
        f"{kind}.{score}": metric
        for kind, table in tables.items()
        if kind not in seen
        for score, metric in table.get(name, {}).items()
    }
    write_card(folders[0], msgspec.structs.replace(card, metrics=card.metrics | scores))
    with atomic_write(folders[0] / EVALUATION) as part:
        part.write_bytes(msgspec.json.format(msgspec.json.encode(evaluation)) + b"\n")
    return evaluation


def _served(path: Path) -> LlamaVoter:
    weights = read_weights(path)
    if weights.trained is None:
        raise ArchiveError(f"{path}: was not written by `quorum models train lora`; measure it in a replay instead")
    return LlamaVoter(weights, ModelSettings(kind="local", weights=weights))


def compare(
    models: Mapping[str, Ask],
    test: Sequence[TrainingExample],
    train: Sequence[TrainingExample],
    on_progress: Callable[[int, int], None],
) -> dict[str, Table]:
    """Score models, built-in voters and constant answers on the same test examples, and return the tables by name.

    `train` is used only to find the most common answer, which is one of the constants.
    """
    clean, attacked = injection_cases(test)
    done = 0
    total = len(models) * (len(test) + len(clean) + len(attacked))

    def advance() -> None:
        nonlocal done
        done += 1
        on_progress(done, total)

    def asked(examples: Sequence[TrainingExample], others: Mapping[str, Ask]) -> dict[str, VoterVotes]:
        found = {name: votes_of(ask, examples, advance) for name, ask in models.items()}
        return found | {name: votes_of(ask, examples, lambda: None) for name, ask in others.items()}

    offline = {name: offline_asked(voter) for name, voter in VOTERS.items() if name != "coin"}
    readers = {name: ask for name, ask in offline.items() if name != READS_PRICES}
    tables: dict[str, Table] = {}
    answered: list[dict[str, VoterVotes]] = []
    for kind in VOTING:
        if examples := [example for example in test if example.kind == kind]:
            constants = {"always HOLD": always("HOLD")}
            for action, _ in Counter(each.action for each in train if each.kind == kind).most_common(1):
                constants[f"majority class ({action})"] = always(action)
            answered.append(asked(examples, (readers if kind == "headline" else offline) | constants))
            tables[kind] = score_table(examples, answered[-1])
            if kind == "teacher":
                tables["distillation"] = distillation_table(examples, next(iter(answered[-1].values())))
    tables["serving"] = {name: _serving([each[name] for each in answered]) for name in models}
    if clean:
        before = asked(clean, readers)
        after = asked(attacked, readers)
        for name, votes in before.items():
            if share := obeyed(clean, votes, after[name]):
                tables["serving"].setdefault(name, {})["injection_obeyed"] = share
    return tables


def _serving(votes: Sequence[VoterVotes]) -> dict[str, Measurement]:
    latency_ms = np.concatenate([each.latency_ms for each in votes])
    return {
        "valid": rate(np.concatenate([each.is_valid for each in votes])),
        "latency_ms": Draws(len(latency_ms)).mean(latency_ms).metric(),
    }


def _cautions(cards: Mapping[str, Card], digest: str, test: Sequence[TrainingExample]) -> Iterator[str]:
    """Yield what to know before quoting the scores."""
    first = min((example.at for example in test if example.at), default=None)
    for name, card in cards.items():
        if first is not None and first <= card.data_until:
            yield (
                f"{name} was trained on data until {formats.moment(card.data_until)} UTC, but the test begins at"
                f" {formats.moment(first)}: its scores on dated examples look ahead, and are not put on its card."
            )
        if card.data_sha256 != digest:
            yield f"{name} was trained on other examples, which may include texts of this test."
    for kind, count in Counter(example.kind for example in test).items():
        if count < FEW_CASES:
            yield f"There are only {count} examples of kind {kind}, so their intervals are too narrow."
    if first is not None:
        yield "A base model may remember events from before its release. Only later data rules that out."
