"""A cassette keeps one set of answers per sample number."""

from pathlib import Path

from msgspec.structs import replace

from quorum.agents.consensus.prompt import instruction_of
from quorum.schemas.codec import encode
from tests.support.connectors.models.stubmodel import stub_model
from tests.support.replay.cassettes import bars, book, record


def test_each_sample_is_asked_once(tmp_path: Path) -> None:
    bars(tmp_path / "archive", 50)
    with stub_model() as stub:
        first = book(stub)
        second = replace(first, analysts=replace(first.analysts, sample=1))
        calls = [record(each, tmp_path).calls.total() for each in (first, second, first, second)]
    assert calls == [8, 8, 0, 0]


def test_sample_zero_keeps_the_key_of_older_recordings() -> None:
    assert b"sample" not in encode(instruction_of(book(None)))
