"""Identifies the model files that a book names."""

from hashlib import file_digest
from pathlib import Path
from shutil import copyfileobj

import msgspec

from quorum.schemas.book.weights import ModelFile, Trained
from quorum.schemas.errors import BookError, FileAccess

TRAINED_KEY = "quorum.trained"
"""Key of a GGUF file's metadata whose value is `Trained` as JSON. It is written first, before the vocabulary."""
HEAD_BYTES = 65_536
_STRING = 8
"""GGUF's number of that type."""
_KEY = len(TRAINED_KEY).to_bytes(8, "little") + TRAINED_KEY.encode() + _STRING.to_bytes(4, "little")
_PAIR_COUNT_AT = 16
"""Offset of the number of metadata pairs, after the magic word, the version and the number of tensors."""
_ALIGNMENT = 32


def read_weights(path: Path) -> ModelFile:
    """Return the path and SHA-256 of a model file in GGUF format, without loading it.

    Raises BookError if it is not one.
    """
    with FileAccess(path, "read", BookError):
        if not path.is_file():
            raise BookError(f"{path}: no such file; download a model in GGUF format, as docs/voting.md shows")
        with path.open("rb") as file:
            if file.read(4) != b"GGUF":
                raise BookError(f"{path}: is not a GGUF file; download the model in that format")
            trained = _trained(file.read(HEAD_BYTES), path)
            file.seek(0)
            return ModelFile(path=str(path.absolute()), sha256=file_digest(file, "sha256").hexdigest(), trained=trained)


def copy_marked(source: Path, target: Path, trained: Trained) -> None:
    """Copy a GGUF file, with `trained` as its first metadata."""
    value = msgspec.json.encode(trained)
    value += b" " * (-(len(_KEY) + 8 + len(value)) % _ALIGNMENT)  # the tensors must stay aligned
    with source.open("rb") as original, target.open("wb") as copy:
        copy.write(original.read(_PAIR_COUNT_AT))
        copy.write((int.from_bytes(original.read(8), "little") + 1).to_bytes(8, "little"))
        copy.write(_KEY + len(value).to_bytes(8, "little") + value)
        copyfileobj(original, copy)


def _trained(head: bytes, path: Path) -> Trained | None:
    """Return what the beginning of a file says about its training, if `quorum models train` has written it."""
    _, found, rest = head.partition(_KEY)
    if not found:
        return None
    try:
        return msgspec.json.decode(rest[8 : 8 + int.from_bytes(rest[:8], "little")], type=Trained)
    except msgspec.DecodeError as error:
        raise BookError(f"{path}: its metadata {TRAINED_KEY} is invalid ({error}); train the model again") from None
