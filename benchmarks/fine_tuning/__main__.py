"""Measures fine-tuning on a GPU under a cap on its memory: `make bench-training`, or `--only` one of these.

- `speed`: examples per second against TRL's SFTTrainer, with short and with long prompts.
- `recipe`: the time for 20,000 short examples and three epochs, with loading, validations and checkpoints.
- `learning`: what a small model learns with its base in 16 and in 4 bits.
- `full`: what a training does while a second process fills the card. Other programs on it may fail meanwhile, so this
  case runs only if it is named.

The base has random weights, in a temporary folder (16 GB for Llama 3 8B's shape), so nothing is downloaded. Both
trainers get the same tokens, a batch of 16, rank 16 and alpha 32, and run twice through the examples; the second pass
is timed. `--shape tiny --quick` tries the benchmark itself on a CPU.
"""

import argparse
from importlib.metadata import version
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.fine_tuning.bases import SHAPES, random_examples, random_model, write_base
from benchmarks.fine_tuning.full_card import train_on_full_card
from benchmarks.fine_tuning.learning import compare_precisions, english_task, invented_task
from benchmarks.fine_tuning.ours import Timing, time_quorum
from benchmarks.fine_tuning.peer import time_trl
from quorum.research.learning.lora.base import find_base
from quorum.research.learning.lora.gpu import find_gpu
from quorum.research.learning.lora.memory import GIB
from quorum.research.learning.lora.settings import LoraSettings

USUAL_CASES = ("speed", "recipe", "learning")
CASES = (*USUAL_CASES, "full")
SHORT = range(30, 111)
LONG = range(500, 1_001)
LIBRARIES = ("torch", "transformers", "peft", "bitsandbytes", "trl", "liger-kernel")


def describe(timing: Timing) -> str:
    """Return a training's speed, peak and layout."""
    shrunk = "" if timing.final == timing.chosen else f", shrunk to {timing.final}"
    return f"{timing.examples_per_s:7.2f} examples/s, peak {timing.peak_bytes / GIB:5.2f} GiB, {timing.chosen}{shrunk}"


def speed(base: Path, *, is_quick: bool, with_trl: bool) -> None:
    """Print the speed of both trainers."""
    settings = LoraSettings(epochs=2)
    for lengths, count in ((SHORT, 320), (LONG, 48)):
        train = random_examples(16 if is_quick else count, lengths)
        ours = time_quorum(base, train, train[:1], settings)
        print(f"{len(train)} prompts of {lengths[0]} to {lengths[-1]:,} tokens\n  Quorum {describe(ours)}")
        for peer in time_trl(base, train, settings, ours.chosen) if with_trl else ():
            ratio = ours.examples_per_s / peer.examples_per_s
            print(
                f"  TRL    {peer.examples_per_s:7.2f} examples/s, peak {peer.peak_bytes / GIB:5.2f} GiB,"
                f" {peer.variant}, micro-batch {peer.micro_batch}; Quorum is {ratio:.2f} times as fast"
            )


def recipe(base: Path, *, is_quick: bool) -> None:
    """Print the time of a whole training. Random labels would make it stop early, so it is not allowed to."""
    train = random_examples(32 if is_quick else 20_000, SHORT)
    timing = time_quorum(base, train, random_examples(256, SHORT, seed=1), LoraSettings(epochs=3, patience=len(train)))
    print(f"{len(train):,} examples, 3 epochs: {timing.total_s:.0f} s; {describe(timing)}")


def learning(published: str | None, *, is_quick: bool) -> None:
    """Print the scores of a small model in both precisions."""
    with TemporaryDirectory() as scratch:
        if published:
            task = english_task(find_base(published).folder)
        elif is_quick:
            task = invented_task("tiny", Path(scratch), 2, 32)
        else:
            task = invented_task("small", Path(scratch), 600, 2_400)
        print(f"{len(task.train):,} examples to learn, {len(task.test):,} to test")
        for score in compare_precisions(task, seeds=1 if is_quick else 3):
            print(f"{score.precision:8} seed {score.seed}: loss {score.loss:.3f}, accuracy {score.accuracy:.1%}")


def main() -> None:
    """Run the cases that the command line names."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", choices=CASES, action="append", help="run only this case; repeatable")
    parser.add_argument("--shape", choices=SHAPES, default="llama-3-8b")
    parser.add_argument("--gpu-memory-gib", type=float, default=15, help="cap for both trainers")
    parser.add_argument("--small-base", help="a published model for `learning`")
    parser.add_argument("--without-trl", action="store_true")
    parser.add_argument("--quick", action="store_true", help="use too few examples to measure anything")
    options = parser.parse_args()
    cases = options.only or USUAL_CASES

    gpu = find_gpu(options.gpu_memory_gib)
    if "full" in cases and gpu is None:
        parser.error("the case `full` needs a GPU")
    machine = f"{gpu.name} with {gpu.free_bytes / GIB:.1f} GiB" if gpu else "CPU"
    print(f"{options.shape} on {machine};", ", ".join(f"{name} {version(name)}" for name in LIBRARIES))
    if "learning" in cases:
        learning(options.small_base, is_quick=options.quick)
    if set(cases) == {"learning"}:
        return
    with TemporaryDirectory() as scratch:
        base = Path(scratch, options.shape)
        write_base(random_model(options.shape), base)
        if "full" in cases:
            train_on_full_card(base, random_examples(1_280, SHORT))
        if "speed" in cases:
            speed(base, is_quick=options.quick, with_trl=not options.without_trl)
        if "recipe" in cases:
            recipe(base, is_quick=options.quick)


if __name__ == "__main__":
    main()
