"""Serves a small language model with llama.cpp's server or with Ollama, and counts its valid votes, for `tests/local`.

`llama-server` and `ollama` must be on the PATH; conda-forge has both. Each runs on one thread.
"""

import os
import signal
import socket
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from quorum.replay.cassette.find_questions import ArchiveSpan, record_span
from quorum.replay.cassette.recorded import RecordedVerdicts
from quorum.research.learning.lora.serving import write_gguf
from quorum.runs.cassette import read_cassette
from quorum.schemas.base import NS_PER_MIN
from quorum.schemas.book.parse import parse_book
from quorum.schemas.errors import QuorumError
from quorum.schemas.events.verdicts import ModelCallEnded, VerdictGiven
from tests.support.health import page_at

MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
SERVERS = ("llama-server", "ollama")
ARCHIVE = Path(__file__).parents[3] / "examples" / "archive"
START_NS = 1_704_067_200 * 10**9
EVERY_MIN = 60
PATIENCE_S = 1800
"""Time for a server to start, and for an answer. A busy machine must not make an answer invalid."""


class Counts(NamedTuple):
    """What a model made of its questions."""

    questions: int
    votes: int
    reply_tokens: int
    failures: dict[str, int]
    """Failed calls by their detail."""


def write_model(path: Path) -> None:
    """Download the model once, and write it as a GGUF file. Raises ArchiveError if it cannot be had."""
    from quorum.research.learning.lora.base import find_base  # noqa: PLC0415 - needs huggingface_hub

    write_gguf(find_base(MODEL).folder, path, "Q8_0")


@contextmanager
def serving(program: str, weights: Path, folder: Path) -> Iterator[str]:
    """Run a server with the model, and yield its endpoint. Its files go into `folder`.

    Ollama uses the Modelfile beside the weights, if there is one.
    """
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    url = f"http://127.0.0.1:{port}"
    is_ollama = program == "ollama"
    environment = os.environ | {"HOME": str(folder), "OLLAMA_HOST": url, "OLLAMA_NO_CLOUD": "1"}
    llama = ["--model", str(weights), "--port", str(port), "--threads", "1", "--parallel", "1", "--ctx-size", "4096"]
    log = folder / f"{program}.log"
    with log.open("wb") as out:
        command = [program, *(["serve"] if is_ollama else llama)]
        server = subprocess.Popen(command, env=environment, stdout=out, stderr=out, process_group=0)
    try:
        _wait_for(f"{url}/v1/models" if is_ollama else f"{url}/health", server, log)
        if is_ollama:
            beside = weights.with_name("Modelfile")
            recipe = beside.read_text().replace("./", f"{weights.parent}/") if beside.exists() else f"FROM {weights}\n"
            (folder / "Modelfile").write_text(f"{recipe}PARAMETER num_thread 1\n")
            create = [program, "create", "small", "--file", str(folder / "Modelfile")]
            subprocess.run(create, env=environment, capture_output=True, check=True)
        yield f"{url}/v1"
    finally:
        with suppress(ProcessLookupError):
            os.killpg(server.pid, signal.SIGKILL)  # Ollama runs the model in a child process
        server.wait()


def _wait_for(url: str, server: subprocess.Popen[bytes], log: Path) -> None:
    until = time.monotonic() + PATIENCE_S
    while server.poll() is None and time.monotonic() < until:
        if page_at(url).is_ok:
            return
        time.sleep(0.1)
    raise RuntimeError(f"the server has not started:\n{log.read_text()}")


def ask(endpoint: str, folder: Path, questions: int) -> Counts:
    """Record the model's answers to the first questions on the example's archive, and count them."""
    model = {"kind": "openai", "model_id": "small", "endpoint": endpoint, "temperature": 0}
    free = {"usd_per_million_prompt_tokens": 0, "usd_per_million_reply_tokens": 0}
    analysts: dict[str, object] = {"every_min": EVERY_MIN, "on_news": False, "deadline_s": PATIENCE_S}
    book = parse_book(
        {
            "name": "local",
            "instruments": [{"id": "BTC/USD@synthetic"}],
            "text": {"max_texts": 2},
            "models": {"small": model | free},
            "analysts": analysts | {"models": ["small"]},
            "consensus": {"agree": 1},
        }
    )
    span = ArchiveSpan(ARCHIVE, START_NS, START_NS + (questions * EVERY_MIN - 5) * NS_PER_MIN)
    cassette = folder / "cassette"
    with suppress(QuorumError):  # a streak of failures is a result too
        record_span(book, span, cassette, RecordedVerdicts(), lambda _: None, lambda _: None, threading.Event())
    events = [event for _, event in read_cassette(cassette)]
    calls = [event for event in events if isinstance(event, ModelCallEnded)]
    return Counts(
        questions=len({call.request for call in calls}),
        votes=sum(isinstance(event, VerdictGiven) for event in events),
        reply_tokens=sum(call.reply_tokens for call in calls),
        failures=dict(Counter(call.detail for call in calls if call.outcome != "answered")),
    )
