"""Measure what a question to three voters costs: `python -m benchmarks.questions BOOK.yaml [FROM TO]`.

The book is replayed with built-in and with hosted voters, none of which answers, and without questions. The time is the
difference, best of five. Tokens are GPT-2's, which needs the extra `documents`.
"""

from __future__ import annotations

import sys
import time
from pathlib import Path
from statistics import fmean
from typing import Any

from huggingface_hub import hf_hub_download
from msgspec.structs import replace
from tokenizers import Tokenizer

from quorum.connectors.models.prompts import render
from quorum.replay.backtest import Data, backtest
from quorum.schemas.base import Event
from quorum.schemas.book.book import Book, ModelSettings
from quorum.schemas.codec import encode
from quorum.storage.archive.sources import open_archive
from quorum.storage.book.files import archive_of, load_book
from quorum.storage.span import parse_span


class Questions:
    """A log that encodes the questions."""

    def __init__(self) -> None:
        """Start empty."""
        self.asked: dict[str, Any] = {}
        self.bytes = 0

    def journal(self, event: Event) -> None:
        """Ignore inputs."""

    def derived(self, event: Any) -> None:  # noqa: ANN401 - earlier versions log another type
        """Keep a question."""
        if hasattr(event, "prompt"):
            self.asked[event.question] = event
            self.bytes += len(encode(event))


def timed(book: Book, data: Data) -> tuple[float, Questions]:
    """Return the least processor time of five replays, in s, and their questions."""
    times = []
    for _ in range(5):
        began, log = time.process_time(), Questions()
        backtest(book, data, sink=log)
        times.append(time.process_time() - began)
    return min(times), log


def main(path: str, start: str | None = None, end: str | None = None) -> None:
    """Print time, bytes and tokens per question."""
    book = replace(load_book(Path(path)), on_unrecorded="hold")
    source = open_archive(archive_of(book, Path(path), None), book, *parse_span(start, end))
    data = Data(list(source.frames()), list(source.texts()))
    tokenizer = Tokenizer.from_file(hf_hub_download("openai-community/gpt2", "tokenizer.json"))
    without, _ = timed(replace(book, analysts=replace(book.analysts, models=())), data)
    for model in ModelSettings(kind="trend"), ModelSettings(kind="openai", model_id="any"):
        models = dict.fromkeys("abc", model)
        seconds, log = timed(replace(book, models=models, analysts=replace(book.analysts, models=(*models,))), data)
        count, sample = len(log.asked), list(log.asked.values())[::10]
        tokens = fmean(len(tokenizer.encode("\n".join(render(each)[:2])).ids) for each in sample)
        costs = f"{1e6 * (seconds - without) / count:.0f} µs, {log.bytes / count:,.0f} bytes logged"
        print(f"{model.kind}: {count:,} questions, each {costs}" + f", {tokens:,.0f} tokens" * model.is_hosted)


if __name__ == "__main__":
    main(*sys.argv[1:])
