"""Runs all-MiniLM-L6-v2 on one thread. Needs the packages in `requirements.txt`, and downloads 90 MB once."""

from __future__ import annotations

import json
from collections.abc import Sequence
from hashlib import sha256
from itertools import groupby
from pathlib import Path

import numpy as np
import numpy.typing as npt
from rich.progress import track

try:
    import onnxruntime
    from huggingface_hub import hf_hub_download
    from tokenizers import Tokenizer
except ModuleNotFoundError as error:
    raise SystemExit(f"MiniLM needs {error.name}: install benchmarks/meaning/requirements.txt") from None

REPOSITORY = "Xenova/all-MiniLM-L6-v2"
REVISION = "751bff37182d3f1213fa05d7196b954e230abad9"
SHA256 = {
    "onnx/model.onnx": "759c3cd2b7fe7e93933ad23c4c9181b7396442a2ed746ec7c1d46192c469c46e",
    "tokenizer.json": "da0e79933b9ed51798a3ae27893d3c5fa4a201126cef75586296df9b4d2c62a0",
}
WIDTH = 384
BATCH = 128


def download(repository: str, revision: str, name: str, digest: str) -> Path:
    """Return the path of a file from the model hub, after checking its SHA-256."""
    path = Path(hf_hub_download(repository, name, revision=revision))
    if sha256(path.read_bytes()).hexdigest() != digest:
        raise SystemExit(f"{path} does not have the pinned digest: delete it and try again")
    return path


class MiniLM:
    """The network and its tokenizer."""

    def __init__(self) -> None:
        """Download the model if necessary, and check its digests."""
        weights, tokenizer = (download(REPOSITORY, REVISION, name, digest) for name, digest in SHA256.items())
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = 1
        self._session = onnxruntime.InferenceSession(str(weights), options)
        self._tokenizer = Tokenizer.from_file(str(tokenizer))
        self.vocabulary: dict[str, int] = json.loads(tokenizer.read_bytes())["model"]["vocab"]
        self.size_bytes = weights.stat().st_size

    def ids(self, text: str) -> list[int]:
        """Return the tokens of a text, with the marks of its start and end and without padding."""
        return [int(each) for each in self._tokenizer.encode(text).ids if each != self.vocabulary["[PAD]"]]

    def encode(self, texts: Sequence[Sequence[int]]) -> npt.NDArray[np.float64]:
        """Return the mean output for each tokenized text. A batch holds texts of one length, so none is padded."""
        batches = []
        for _, group in groupby(sorted(range(len(texts)), key=lambda i: len(texts[i])), lambda i: len(texts[i])):
            rows = list(group)
            batches += [rows[start : start + BATCH] for start in range(0, len(rows), BATCH)]
        vectors = np.empty((len(texts), WIDTH))
        for rows in track(batches, "MiniLM", transient=True):
            ids = np.array([texts[row] for row in rows], np.int64)
            inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
            vectors[rows] = self._session.run(None, inputs)[0].mean(axis=1)
        return vectors
