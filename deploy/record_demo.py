"""Records the answers that `quorum demo` ships, with a real model on this machine: `make demo-answers`.

It downloads the model once (3.4 GB), and needs llama.cpp's `llama-quantize` on the PATH. Two cores take about 20
minutes.
"""

import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import xllamacpp

from quorum.replay.demo import CASSETTE, SHIPPED, write_demo
from quorum.research.learning.lora.base import find_base
from quorum.research.learning.lora.serving import write_gguf
from quorum.runs.cassette import SUFFIX

MODEL = "HuggingFaceTB/SmolLM2-1.7B-Instruct"
PORT = 8080
"""As in the demo's book."""


def serve(weights: Path) -> object:
    """Return a server that answers for both roles. It stops when it is no longer referenced."""
    params = xllamacpp.CommonParams()
    params.model.path = str(weights)
    params.port = PORT
    params.n_ctx = 4096
    params.n_parallel = 2
    return xllamacpp.Server(params)


def main() -> None:
    """Ask every question again. The shipped answers are replaced only if all questions got one."""
    with TemporaryDirectory() as scratch:
        weights = Path(scratch, "model.gguf")
        write_gguf(find_base(MODEL).folder, weights, "Q4_K_M")
        _server = serve(weights)

        book = write_demo(Path(scratch, "demo"))
        cassette = book.with_name(CASSETTE)
        shutil.rmtree(cassette)
        subprocess.run([sys.executable, "-m", "quorum.cli", "models", "record", str(book)], check=True)

        for old in (SHIPPED / CASSETTE).glob(f"*{SUFFIX}"):
            old.unlink()
        for new in cassette.glob(f"*{SUFFIX}"):
            shutil.copyfile(new, SHIPPED / CASSETTE / new.name)


if __name__ == "__main__":
    main()
