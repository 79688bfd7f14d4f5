"""Compares what a small model learns with its base in 16 and in 4 bits.

The base is pretrained here, on an invented language in which 300 verbs are each followed by a move of the price. The
adapter learns to vote on half of the verbs and is tested on the others, so it must use what the base knows.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
from statistics import fmean
from tempfile import TemporaryDirectory
from typing import NamedTuple

import torch
import transformers

from benchmarks.fine_tuning.bases import DEVICE, WORDS, headline, random_model, write_base
from quorum.connectors.models.own.short_prompt import VOTES
from quorum.research.learning.data.examples import TrainingExample
from quorum.research.learning.lora.blueprint import Blueprint
from quorum.research.learning.lora.gpu import find_gpu
from quorum.research.learning.lora.loop import fit
from quorum.research.learning.lora.memory import Layout, Precision
from quorum.research.learning.lora.network import Network
from quorum.research.learning.lora.settings import LoraSettings

MOVES = WORDS[:3]
VERBS = WORDS[3:303]
FILLERS = WORDS[303:]
HEADLINE_WORDS = 12
NOISE = 0.15
"""Share of labels that are drawn at random. The best possible accuracy is then 90 %."""


class Score(NamedTuple):
    """A trained adapter on the unseen verbs. It runs on the base's full precision, as it is served."""

    precision: Precision
    seed: int
    loss: float
    accuracy: float


def _news(random: Random, verbs: Sequence[str]) -> tuple[list[str], int]:
    verb = random.choice(verbs)
    words = random.choices(FILLERS, k=HEADLINE_WORDS)
    words[random.randrange(HEADLINE_WORDS)] = verb
    return words, random.randrange(3) if random.random() < NOISE else VERBS.index(verb) % 3


def _examples(count: int, verbs: Sequence[str], seed: int) -> list[TrainingExample]:
    random = Random(seed)  # noqa: S311 - not for secrets
    votes = list(VOTES.values())
    return [headline(words, votes[move]) for words, move in (_news(random, verbs) for _ in range(count))]


def _pretrain(shape: str, folder: Path, steps: int) -> None:
    write_base(random_model(shape), folder)
    tokenizer = transformers.AutoTokenizer.from_pretrained(folder)
    model = transformers.AutoModelForCausalLM.from_pretrained(folder, dtype=torch.float32).to(DEVICE)
    optimizer = torch.optim.AdamW(model.parameters(), lr=3e-4)
    random = Random(0)  # noqa: S311 - not for secrets
    for _ in range(steps):
        texts = [" ".join([*words, ":", MOVES[move]]) for words, move in (_news(random, VERBS) for _ in range(256))]
        ids = tokenizer(texts, return_tensors="pt").input_ids.to(DEVICE)
        optimizer.zero_grad()
        model(ids, labels=ids).loss.backward()
        optimizer.step()
    model.to(torch.bfloat16).save_pretrained(folder)


def compare_precisions(shape: str, pretraining_steps: int, examples: int, seeds: int) -> Iterator[Score]:
    """Yield the scores of adapters that differ only in the precision of their base, for several seeds."""
    gpu = find_gpu()
    full: Precision = gpu.full_precision if gpu else "float32"
    precisions: tuple[Precision, ...] = (full, "nf4")
    seen, unseen = VERBS[:150], VERBS[150:]
    with TemporaryDirectory() as scratch:
        base = Path(scratch, "base")
        _pretrain(shape, base, pretraining_steps)
        for seed in range(seeds):
            blueprint = Blueprint(shape, base, LoraSettings(seed=seed))
            train = blueprint.encode(_examples(examples, seen, seed))
            test = blueprint.encode(_examples(examples, unseen, 1_000))
            for precision in precisions:
                layout = Layout(precision, checkpointing=False, micro_batch_tokens=1_000)
                trained = Network(blueprint, base, layout, gpu)
                fit(trained, train, _examples(256, seen, 2_000), Path(scratch, f"{precision}-{seed}"), lambda _: None)

                served = Network(blueprint, base, layout._replace(precision=full), gpu)
                served.restore(trained.copy())
                with torch.no_grad():
                    votes = served.logits(test).argmax(-1).tolist()
                accuracy = fmean(vote == tokens.answer[0] for vote, tokens in zip(votes, test, strict=True))
                yield Score(precision, seed, fmean(served.measured(test)), accuracy)
