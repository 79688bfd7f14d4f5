"""Examples that a tiny model can learn."""

from pathlib import Path
from random import Random

from quorum.research.learning.data.examples import ExamplesManifest, TrainingExample, write_examples
from quorum.schemas.events.verdicts import Action
from tests.support.research.learning.examples import example

WORDS: dict[Action, str] = {"BUY": "soars", "SELL": "slumps", "HOLD": "meets"}
TRAINED_UNTIL = 1_704_074_400_000_000_000
"""Two hours into the golden session."""


def made_up(count: int, seed: int, shift: int = 0) -> list[TrainingExample]:
    """Return headlines that one word decides. With a `shift`, they have other answers than that word's."""
    random = Random(seed)
    actions = list(WORDS)
    texts = [f"{random.choice(('Acme', 'Brix'))} {random.randrange(99)} {WORDS[actions[i % 3]]}" for i in range(count)]
    found = [example(text, actions[(i + shift) % 3], "headline", until=TRAINED_UNTIL) for i, text in enumerate(texts)]
    return [*found, TrainingExample(kind="concept", prompt="Gap?\nAnswer:", answer=" No gap.", source="s", events=())]


def write_data(out: Path, shift: int = 0) -> Path:
    manifest = ExamplesManifest(horizon_ms=60_000, sources={}, validation_from=0, test_from=0, dropped={})
    train = made_up(311, 0) + made_up(0, 0) * 8
    write_examples(out, {"train": train, "validation": made_up(30, 1, shift), "test": made_up(30, 2)}, manifest)
    return out
