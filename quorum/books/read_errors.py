"""Says in one sentence why a file of settings cannot be read."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from quorum.files.strict_yaml import InvalidFileError
from quorum.schemas.errors import BookError


@contextmanager
def reading(path: Path, if_missing: str = "no such file") -> Iterator[None]:
    """Turn a failure to read or parse a file into a BookError that names it."""
    try:
        yield
    except FileNotFoundError:
        raise BookError(f"{path}: {if_missing}") from None
    except OSError as error:
        raise BookError(f"{path}: cannot be read: {error.strerror or error}") from None
    except InvalidFileError as error:
        raise BookError(f"{path}: {error}") from None
