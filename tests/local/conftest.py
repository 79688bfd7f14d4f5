"""The real model, converted once for all tests."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorum.schemas.errors import ArchiveError
from tests.support.local.servers import write_model


@pytest.fixture(scope="session")
def weights(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    path = tmp_path_factory.mktemp("model") / "smollm.gguf"
    try:
        write_model(path)
    except ArchiveError as error:
        pytest.skip(str(error))
    yield path
    path.unlink()
