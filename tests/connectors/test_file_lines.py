"""Lines that are split in blocks equal those that are read one by one, also where one is too long."""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.files import unpacking
from quorum.schemas.errors import ArchiveError


def read(lines: Iterable[bytes]) -> list[bytes | str]:
    found: list[bytes | str] = []
    try:
        found.extend(lines)
    except ArchiveError as error:
        found.append(str(error))
    return found


@given(st.lists(st.sampled_from([b"\n", b"\r", b"a", b"bcde"])).map(b"".join), st.integers(1, 8))
def test_blocks_give_the_same_lines(tmp_path_factory: pytest.TempPathFactory, content: bytes, block: int) -> None:
    path = tmp_path_factory.getbasetemp() / "lines"
    path.write_bytes(content)
    with pytest.MonkeyPatch.context() as patch, path.open("rb") as file:
        patch.setattr(unpacking, "BLOCK_BYTES", block)
        patch.setattr(unpacking, "MAX_LINE_BYTES", 8)
        assert read(unpacking.file_lines(path)) == read(unpacking.lines(file, path, 8))
