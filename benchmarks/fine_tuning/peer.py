"""Times TRL's SFTTrainer on the same task, with its defaults and with each setting that could make it faster.

On an H100 and its like, TRL pads to a multiple of 128 tokens, because cuDNN's attention plans anew for every width.
That would nearly double the short prompts. So both trainers run without cuDNN's attention, and without that padding.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from time import perf_counter
from typing import Any, NamedTuple

import datasets
import peft
import torch
import transformers
import trl

from benchmarks.fine_tuning.bases import DEVICE
from benchmarks.fine_tuning.ours import release_memory
from quorum.research.learning.data.examples import TrainingExample
from quorum.research.learning.lora.blueprint import TARGETS, Blueprint
from quorum.research.learning.lora.gpu import used_bytes
from quorum.research.learning.lora.memory import Layout
from quorum.research.learning.lora.settings import LoraSettings

GROUPED = {"train_sampling_strategy": "group_by_length"}
PADDING_FREE = {"padding_free": True}
NO_CHECKPOINTING = {"gradient_checkpointing": False}
LIGER = {"use_liger_kernel": True}
VARIANTS: dict[str, dict[str, Any]] = {
    "defaults": {},
    "grouped by length": GROUPED,
    "grouped by length, Liger": GROUPED | LIGER,
    "grouped by length, no checkpointing": GROUPED | NO_CHECKPOINTING,
    "grouped by length, no checkpointing, Liger": GROUPED | NO_CHECKPOINTING | LIGER,
    "padding-free, Liger": PADDING_FREE | LIGER,
    "padding-free, no checkpointing, Liger": PADDING_FREE | NO_CHECKPOINTING | LIGER,
}


class PeerTiming(NamedTuple):
    """What one variant took, at the largest micro-batch that fits."""

    variant: str
    micro_batch: int
    examples_per_s: float
    peak_bytes: int


class _Clock(transformers.TrainerCallback):  # type: ignore[misc]
    def __init__(self) -> None:
        self.epochs_ended_at: list[float] = []

    def on_epoch_end(self, *_: object, **__: object) -> None:
        if DEVICE == "cuda":
            torch.cuda.synchronize()
        self.epochs_ended_at.append(perf_counter())


def time_trl(
    base: Path, train: Sequence[TrainingExample], settings: LoraSettings, layout: Layout
) -> Iterator[PeerTiming]:
    """Yield the timing of every variant that fits, in the precision of Quorum's `layout`."""
    datasets.disable_progress_bars()
    encoded = Blueprint(base.name, base, settings).encode(train)
    rows = [{"input_ids": prompt + answer, "labels": [-100] * len(prompt) + answer} for prompt, answer in encoded]
    dataset = datasets.Dataset.from_list(rows)
    mean_tokens = sum(tokens.length for tokens in encoded) / len(encoded)
    for variant, options in VARIANTS.items():
        if DEVICE == "cpu" and LIGER.items() <= options.items():
            continue  # its kernels need a GPU
        micro_batch = settings.batch
        # It keeps the same activations as we do, so twice our tokens cannot fit. Each try would load the model.
        while "gradient_checkpointing" in options and micro_batch * mean_tokens > 2 * layout.micro_batch_tokens:
            micro_batch //= 2
        while micro_batch:
            release_memory()
            try:
                speed = _train(base, dataset, settings, layout, micro_batch, options)
            except torch.OutOfMemoryError:
                micro_batch //= 2
            else:
                yield PeerTiming(variant, micro_batch, speed, used_bytes(DEVICE))
                break


def _train(
    base: Path, dataset: Any, settings: LoraSettings, layout: Layout, micro_batch: int, options: dict[str, Any]
) -> float:
    """Return the examples per second after the first epoch."""
    loading: dict[str, Any] = {"dtype": torch.bfloat16, "device_map": {"": DEVICE}}
    if layout.precision == "nf4":
        loading["quantization_config"] = transformers.BitsAndBytesConfig(
            load_in_4bit=True, bnb_4bit_quant_type="nf4", bnb_4bit_compute_dtype=torch.bfloat16
        )
    clock = _Clock()
    with TemporaryDirectory() as scratch:
        config = trl.SFTConfig(
            output_dir=scratch,
            per_device_train_batch_size=micro_batch,
            gradient_accumulation_steps=settings.batch // micro_batch,
            num_train_epochs=settings.epochs,
            learning_rate=settings.learning_rate,
            max_length=None,
            pad_to_multiple_of=None,
            use_cpu=DEVICE == "cpu",
            save_strategy="no",
            logging_strategy="no",
            report_to="none",
            disable_tqdm=True,
            **options,
        )
        trainer = trl.SFTTrainer(
            transformers.AutoModelForCausalLM.from_pretrained(base, **loading),
            config,
            train_dataset=dataset,
            processing_class=transformers.AutoTokenizer.from_pretrained(base),
            peft_config=peft.LoraConfig(r=settings.rank, lora_alpha=settings.alpha, target_modules=list(TARGETS)),
            callbacks=[clock],
        )
        trainer.remove_callback(transformers.PrinterCallback)
        trainer.train()
    first, *_, last = clock.epochs_ended_at
    return len(dataset) * (settings.epochs - 1) / (last - first)
