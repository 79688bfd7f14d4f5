"""Embeds texts: with all-MiniLM-L6-v2 on one thread of this machine, or with Titan on Bedrock."""

# ruff: noqa: PLC0415 - both need optional packages

from collections.abc import Callable, Sequence
from decimal import Decimal
from functools import cache
from hashlib import sha256
from itertools import groupby
from pathlib import Path
from typing import Annotated

import msgspec
import numpy as np
import numpy.typing as npt
import orjson

from quorum.connectors.extras import missing_package
from quorum.runtime.environment import is_job
from quorum.schemas.errors import QuorumError

REPOSITORY = "Xenova/all-MiniLM-L6-v2"
"""The ONNX export of sentence-transformers/all-MiniLM-L6-v2, which needs no PyTorch: 90 MB, downloaded once."""
REVISION = "751bff37182d3f1213fa05d7196b954e230abad9"
SHA256 = {
    "onnx/model.onnx": "759c3cd2b7fe7e93933ad23c4c9181b7396442a2ed746ec7c1d46192c469c46e",
    "tokenizer.json": "da0e79933b9ed51798a3ae27893d3c5fa4a201126cef75586296df9b4d2c62a0",
}
WIDTH = 384
BATCH = 128
MAX_TOKENS = 256
"""Maximum number of tokens of a text that MiniLM reads, the same limit as in sentence-transformers."""
TITAN = "amazon.titan-embed-text-v2:0"
TITAN_WAIT_S = 10.0
TITAN_USD_PER_TOKEN = Decimal("0.00000002")
"""Bedrock's price on demand in the United States."""
Embed = Callable[[str], npt.NDArray[np.float64]]


@cache
def embedder(name: str) -> Embed:
    """Return the function that embeds a text with the model `minilm` or `titan`.

    Raises QuorumError if the model cannot be loaded. The returned function may raise it too.
    """
    try:
        if name == "titan":
            return _titan()
        model = MiniLM()
    except ModuleNotFoundError as error:
        raise missing_package(QuorumError, str(error.name), "models" if name == "titan" else "local") from None
    return lambda text: model.encode([model.ids(text)])[0]


def worst_cost(name: str, text: str) -> Decimal:
    """Return the most that embedding a text with the model `name` can cost, in USD.

    Only `titan` costs money. It is assumed to count one token per byte, plus two.
    """
    return (len(text.encode()) + 2) * TITAN_USD_PER_TOKEN if name == "titan" else Decimal(0)


class _Embedded(msgspec.Struct):
    embedding: Annotated[list[float], msgspec.Meta(min_length=1)]


def _titan() -> Embed:
    if is_job():
        raise QuorumError("documents.library: Titan's embeddings are paid outside a job's budget; use a terminal")
    from quorum.connectors.models import aws
    from quorum.connectors.models.provider import CallError

    client = aws.client("bedrock-runtime", "Titan", TITAN_WAIT_S, bearer="AWS_BEARER_TOKEN_BEDROCK")

    def call(text: str) -> object:
        body = orjson.dumps({"inputText": text.encode(errors="replace").decode(), "dimensions": 512})  # no surrogates
        response = client.invoke_model(modelId=TITAN, contentType="application/json", body=body)
        return orjson.loads(response["body"].read())

    def embed(text: str) -> npt.NDArray[np.float64]:
        try:
            return np.array(aws.invoke(call, _Embedded, TITAN_WAIT_S, text=text).embedding)
        except CallError as error:
            raise QuorumError(f"Titan gave no embedding: {error}; earlier ones are kept, so try again") from None

    return embed


def download(repository: str, revision: str, name: str, digest: str) -> Path:
    """Return the path of a file from the model hub, after checking its SHA-256."""
    from huggingface_hub import hf_hub_download

    try:
        path = Path(hf_hub_download(repository, name, revision=revision))
    except Exception as error:  # noqa: BLE001 - the hub's client passes on the errors of its transports
        raise QuorumError(f"{repository} cannot be downloaded ({type(error).__name__}); check the network") from None
    if sha256(path.read_bytes()).hexdigest() != digest:
        raise QuorumError(f"{path} does not have the pinned digest: delete it and try again")
    return path


class MiniLM:
    """The embedding model all-MiniLM-L6-v2 and its tokenizer, run on this machine."""

    def __init__(self) -> None:
        """Download the model if necessary, and check its digests."""
        import onnxruntime
        from tokenizers import Tokenizer

        weights, tokenizer = (download(REPOSITORY, REVISION, name, digest) for name, digest in SHA256.items())
        options = onnxruntime.SessionOptions()
        options.intra_op_num_threads = 1
        self._session = onnxruntime.InferenceSession(str(weights), options)
        self._tokenizer = Tokenizer.from_file(str(tokenizer))
        self._tokenizer.enable_truncation(MAX_TOKENS)
        self.vocabulary: dict[str, int] = orjson.loads(tokenizer.read_bytes())["model"]["vocab"]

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
        for rows in batches:
            ids = np.array([texts[row] for row in rows], np.int64)
            inputs = {"input_ids": ids, "attention_mask": np.ones_like(ids), "token_type_ids": np.zeros_like(ids)}
            vectors[rows] = self._session.run(None, inputs)[0].mean(axis=1)
        return vectors
