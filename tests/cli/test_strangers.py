"""Untrusted runs, archives and recordings: decompression bombs, links that lead outside, and endless lines."""

import gzip
import io
import os
import shutil
import tracemalloc
import zipfile
from collections.abc import Callable
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from quorum.archive import parquet
from quorum.archive.reader.files import SourceFile, read_columns
from quorum.archive.reader.listing import ALWAYS
from quorum.connectors.store.protocol import FolderStore
from quorum.files import size_limits
from quorum.lake.format.chains import read_partition
from quorum.lake.format.compact import compact
from quorum.lake.format.kafka_record import KafkaRecord
from quorum.lake.format.records import read_table
from quorum.lake.processed.build import build
from quorum.replay.audit.replay import _table_difference
from quorum.replay.provenance import this_provenance
from quorum.schemas.errors import ArchiveError, StoreError
from tests.support.cli.commands import EXAMPLES, SESSION, quorum, refusal
from tests.support.error_codes import raises_code
from tests.support.lake.lakes import START_NS, fill, segments, small_lake

FREE = 1 << 20
ZEROS = bytes(64 * FREE)


def gzipped() -> bytes:
    return gzip.compress(b"time,open,high,low,close\n" + FREE // 4 * b"1,1,1,1\n")


def one_text_in_every_row() -> bytes:
    texts = pa.DictionaryArray.from_arrays(np.zeros(1_000, np.int32), ["x" * FREE])
    return written(pa.table({"ts": np.arange(1_000), "text": texts}))


def pages_of_zeros() -> bytes:
    return written(pa.table({"ts": np.zeros(4 * FREE)}))


def written(table: pa.Table) -> bytes:
    file = io.BytesIO()
    pq.write_table(table, file, compression="zstd", use_dictionary=["text"], store_schema=False)
    return file.getvalue()


def zipped() -> bytes:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("../../20170301_trades.csv", ZEROS)
    return file.getvalue()


@pytest.fixture
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the size allowed for any unpacked file to 1 MiB, so that test bombs stay small."""
    for module in (size_limits, parquet):
        monkeypatch.setattr(module, "FREE_BYTES", FREE)


@pytest.mark.slow
@pytest.mark.usefixtures("small")
@pytest.mark.parametrize(
    ("name", "make"),
    [
        ("bars.csv.gz", gzipped),
        ("bars.jsonl.gz", gzipped),
        ("bars.parquet", one_text_in_every_row),
        ("bars.parquet", pages_of_zeros),
        ("equity/x/minute/x/20170301_trade.zip", zipped),
    ],
)
def test_import_rejects_a_decompression_bomb(name: str, make: Callable[[], bytes], tmp_path: Path) -> None:
    path = tmp_path / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(make())
    error = refusal("import", "bars", path, "--into", tmp_path / "archive", "--instrument", "A@x")
    assert error.startswith(f"{path}: unpacks to more than 100 times its {path.stat().st_size:,} bytes")
    assert not (tmp_path / "archive").exists()


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize(("topic", "column"), [("news", "text"), ("bars", "key")])
def test_replay_rejects_a_decompression_bomb_in_the_archive(topic: str, column: str, tmp_path: Path) -> None:
    archive = Path(shutil.copytree(EXAMPLES / "archive", tmp_path / "archive"))
    file = next((archive / topic).rglob("*.parquet"))
    table = pq.read_table(file)
    texts = pa.DictionaryArray.from_arrays(np.zeros(len(table), np.int32), ["x" * 8 * FREE])
    pq.write_table(table.set_column(table.column_names.index(column), column, texts), file, compression="zstd")
    assert len(table) > 1
    error = refusal("replay", EXAMPLES / "btc.yaml", "--archive", archive, "--out", tmp_path / "run")
    assert error.startswith(f"{file}: unpacks to more than 100 times")


@pytest.mark.usefixtures("small")
def test_an_audit_does_not_unpack_a_bomb_among_the_outputs(tmp_path: Path) -> None:
    (file := tmp_path / "equity.parquet").write_bytes(one_text_in_every_row())
    with raises_code(ArchiveError, "unpacks_too_large"):
        _table_difference(file, file)


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("make", [one_text_in_every_row, pages_of_zeros])
def test_columns_of_a_bomb_are_not_read(make: Callable[[], bytes], tmp_path: Path) -> None:
    (path := tmp_path / "a.parquet").write_bytes(make())
    with pytest.raises(ArchiveError, match=r"a\.parquet: unpacks to more"):
        read_columns(SourceFile(path, path.name, "news", "parquet", *ALWAYS), ["text"])


@pytest.mark.usefixtures("small")
@pytest.mark.parametrize("make", [one_text_in_every_row, pages_of_zeros])
def test_a_bomb_in_a_lake_is_not_unpacked(make: Callable[[], bytes], tmp_path: Path) -> None:
    store = FolderStore(tmp_path)
    fill(store, "ticks", 0, segments("ticks", 1))
    next(tmp_path.rglob("trades-*.parquet")).write_bytes(make())
    with pytest.raises(StoreError, match=r"trades-.*: unpacks to more"):
        read_table(store, [link.manifest for link in read_partition(store, "ticks", 0).links], {})
    with pytest.raises(StoreError, match=r"trades-.*: unpacks to more"):
        build(store)


@pytest.mark.usefixtures("small")
def test_records_that_would_merge_into_a_bomb_stay_readable(tmp_path: Path) -> None:
    records = [KafkaRecord(n, START_NS // 10**6, 1, None, b"", bytes(FREE // 2)) for n in range(4)]
    store = FolderStore(tmp_path)
    fill(store, "ticks", 0, [(n, n + 1, [each]) for n, each in enumerate(records)])
    assert compact(store, "ticks", 0, 2 * START_NS).merges == 1
    chain = read_partition(store, "ticks", 0)
    table = read_table(store, [link.manifest for link in chain.links], chain.moved)
    assert table["value"].to_pylist() == [each.value for each in records]


def test_texts_that_were_measured_keep_their_types(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    small_lake(tmp_path)
    monkeypatch.setattr(parquet, "FREE_BYTES", 0)
    for path in tmp_path.rglob("*.parquet"):
        assert parquet.read_parquet(path.read_bytes(), path) == pq.ParquetFile(path).read()


@pytest.mark.parametrize("method", [zipfile.ZIP_DEFLATED, zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA])
def test_a_zip_that_understates_its_size_is_not_unpacked(tmp_path: Path, method: int) -> None:
    with zipfile.ZipFile(file := tmp_path / "TOY.zip", "w", method) as archive:
        archive.writestr("TOY.csv", bytes(16 * FREE))
        archive.getinfo("TOY.csv").file_size = 100
    command = "import", file, "--into", tmp_path / "archive"
    assert refusal(*command).startswith(f"{file}: cannot be read")  # also loads the modules
    tracemalloc.start()
    try:
        refusal(*command)
        assert tracemalloc.get_traced_memory()[1] < 8 * FREE
    finally:
        tracemalloc.stop()


def test_import_rejects_a_row_without_an_end(tmp_path: Path) -> None:
    (file := tmp_path / "TOY.csv").write_text("date,open,high,low,close\n2024-01-02,1,1,1,1\n" + "0" * (17 << 20))
    assert "line 3 has more than the 16,777,216 bytes" in refusal("import", file, "--into", tmp_path / "archive")


@pytest.fixture
def run(tmp_path: Path) -> Path:
    run = Path(shutil.copytree(SESSION, tmp_path / "run"))
    this_provenance().write(run)
    return run


OPENED = {
    "audit": ("audit", "RUN"),
    "why": ("why", "0", "--run", "RUN"),
    "sql": ("data", "sql", "select * from order_requested", "--run", "RUN"),
    "dataset": ("models", "dataset", "RUN", "--out", "DATA"),
    "replay": ("replay", str(SESSION / "book.yaml"), "--verdicts", "RUN", "--out", "DATA"),
}


def opened(command: str, run: Path) -> str:
    """Return the error of a command that must reject the run, and check that it wrote nothing."""
    data = run.parent / "data"
    error = refusal(*({"RUN": run, "DATA": data}.get(word, word) for word in OPENED[command]))
    assert not data.exists()
    return error


@pytest.mark.parametrize("command", OPENED)
@pytest.mark.parametrize("odd", ["link", "pipe", "folder of links"])
def test_rejects_a_run_that_contains_links_or_pipes(command: str, odd: str, run: Path, tmp_path: Path) -> None:
    path = run / "log" if odd == "folder of links" else run / "log" / "journal.jsonl"
    away = tmp_path / "elsewhere"
    path.rename(away)
    os.mkfifo(path) if odd == "pipe" else path.symlink_to(away)
    assert opened(command, run) == f"{path}: is a link, a pipe or a device; replace it with a regular file"


@pytest.mark.parametrize("command", ["audit", "why", "dataset", "replay"])
def test_rejects_an_endless_line_in_the_journal(command: str, run: Path) -> None:
    journal = run / "log" / "journal.jsonl"
    with journal.open("r+b") as file:
        file.truncate(8 << 30)  # a sparse file, which takes no disk space
    assert f"{journal}: line " in opened(command, run)


def test_rejects_a_folder_in_place_of_the_journal(run: Path) -> None:
    journal = run / "log" / "journal.jsonl"
    journal.unlink()
    journal.mkdir()
    assert refusal("audit", run) == f"{journal}: Is a directory"


def test_rejects_an_archive_with_a_link_that_leads_outside(tmp_path: Path) -> None:
    archive = Path(shutil.copytree(EXAMPLES / "archive", tmp_path / "archive"))
    away = Path(shutil.move(archive / "bars", tmp_path / "elsewhere"))
    (archive / "bars").symlink_to(away)
    error = refusal("replay", EXAMPLES / "btc.yaml", "--archive", archive, "--out", tmp_path / "run")
    assert error.startswith(f"{archive / 'bars'}: is a link to a place outside {archive}")
    (tmp_path / "a.csv").write_text("time,open,high,low,close\n2017-03-01,1,1,1,1\n2017-03-02,1,1,1,1\n")
    error = refusal("import", "bars", tmp_path / "a.csv", "--into", archive, "--instrument", "A@x")
    assert "is a link to a place outside" in error
    assert not list(away.rglob("year=2017"))


def test_an_archive_may_itself_be_a_link(tmp_path: Path) -> None:
    (tmp_path / "archive").symlink_to(EXAMPLES / "archive")
    places = ("--archive", tmp_path / "archive", "--out", tmp_path / "run")
    assert quorum("replay", EXAMPLES / "btc.yaml", *places, "--to", "2024-01-01T02", "--no-report").code == 0
