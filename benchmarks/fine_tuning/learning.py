"""Compares what a small model learns with its base in 16 and in 4 bits.

The adapter is tested on words that it was not trained on, so it must use what the base knows. A published base votes on
English words. Without one, a base is pretrained here, on an invented language in which 300 verbs each move the price.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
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
from quorum.research.learning.lora.merge import merged_type, write_merged
from quorum.research.learning.lora.network import Network
from quorum.research.learning.lora.settings import LoraSettings

MOVES = WORDS[:3]
VERBS = WORDS[3:303]
FILLERS = WORDS[303:]
HEADLINE_WORDS = 12
NOISE = 0.15
"""Share of labels that are drawn at random. The best possible accuracy is then 90 %."""
CLEAR_MOOD = 1.5


class Task(NamedTuple):
    """A base, and what it is to learn."""

    base: Path
    train: list[TrainingExample]
    validation: list[TrainingExample]
    test: list[TrainingExample]


class Score(NamedTuple):
    """The merged model on the unseen words."""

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


def invented_task(shape: str, folder: Path, pretraining_steps: int, examples: int) -> Task:
    """Pretrain a base in `folder`, and return the task of its invented language."""
    _pretrain(shape, folder, pretraining_steps)
    seen, unseen = VERBS[:150], VERBS[150:]
    return Task(folder, _examples(examples, seen, 0), _examples(256, seen, 1), _examples(examples, unseen, 2))


def english_task(base: Path) -> Task:
    """Return the task of voting on a headline by the mood of one word, as VADER's lexicon rates it."""
    from vaderSentiment.vaderSentiment import SentimentIntensityAnalyzer  # noqa: PLC0415 - only this task needs it

    moods = SentimentIntensityAnalyzer().lexicon
    words = [word for word, mood in moods.items() if word.isalpha() and abs(mood) >= CLEAR_MOOD]
    stems = {word[:4]: word for word in words}  # so that no test word is a form of a training word
    examples = [
        headline(["News", f'"Results: {word}"'], VOTES["BUY" if moods[word] > 0 else "SELL"]) for word in stems.values()
    ]
    Random(0).shuffle(examples)  # noqa: S311 - not for secrets
    return Task(base, examples[:384], examples[384:416], examples[416:])


def compare_precisions(task: Task, seeds: int) -> Iterator[Score]:
    """Yield the scores of adapters that differ only in the precision of their base, for several seeds."""
    gpu = find_gpu()
    full: Precision = gpu.full_precision if gpu else "float32"
    precisions: tuple[Precision, ...] = (full, "nf4")
    for seed in range(seeds):
        blueprint = Blueprint(task.base.name, task.base, LoraSettings(seed=seed))
        test = blueprint.encode(task.test)
        for precision in precisions:
            layout = Layout(precision, checkpointing=False, micro_batch_tokens=1_000)
            trained = Network(blueprint, task.base, layout, gpu)
            with TemporaryDirectory() as scratch:
                fit(trained, blueprint.encode(task.train), task.validation, Path(scratch, "state"), lambda _: None)
                merged = Path(scratch, "merged")
                write_merged(blueprint, task.base, trained.copy(), merged_type(gpu), merged, trained.quantized_layers())
                served = Network(blueprint, merged, layout._replace(precision=full), gpu)  # its new adapter adds 0
            with torch.no_grad():
                logits = served.logits(test)
            answers = torch.tensor([tokens.answer[0] for tokens in test], device=DEVICE)
            loss = torch.nn.functional.cross_entropy(logits, answers).item()
            yield Score(precision, seed, loss, (logits.argmax(-1) == answers).float().mean().item())
