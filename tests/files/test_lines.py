"""Lines that are split in blocks equal those that are read one by one, also where one is too long."""

import gzip
from collections.abc import Iterable
from itertools import takewhile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorum.connectors.documents.files import DocumentFields, read_documents
from quorum.files import size_limits
from quorum.schemas.errors import ArchiveError
from tests.support.error_codes import raises_code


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
        patch.setattr(size_limits, "BLOCK_BYTES", block)
        patch.setattr(size_limits, "MAX_LINE_BYTES", 8)
        whole = file.readlines()
        short = [*takewhile(lambda line: len(line) <= 8, whole)]
        refusal = [f"{path}: line {len(short) + 1} has more than 8 bytes"] if short != whole else []
        assert read(size_limits.file_lines(path)) == [*short, *refusal]


def test_packed_documents_have_the_limit_of_other_imports(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "filings.jsonl.gz"
    stated = DocumentFields(known_at="2024-01-02", key="AAPL")
    path.write_bytes(gzip.compress('{"text": "Sales rose."}\r\n'.encode("utf-8-sig") + b" " * 1_000_000))
    assert [each.passages for each in read_documents(path, stated)] == [{1: "Sales rose."}]
    monkeypatch.setattr(size_limits, "FREE_BYTES", 0)
    with raises_code(ArchiveError, "unpacks_too_large"):
        list(read_documents(path, stated))
