"""`quorum demo` and the committed examples: both are reproducible."""

from __future__ import annotations

import json
import shlex
from pathlib import Path

import pyarrow.parquet as pq
import pytest
from typer.testing import CliRunner, Result

from examples import make_sample
from quorum.cli.main import app
from quorum.schemas.errors import QuorumError
from quorum.storage.book.files import load_book
from tests.support.cli.commands import quorum, refusal
from tests.support.connectors.models.stubmodel import stub_model

EXAMPLES = Path(make_sample.__file__).parent


def run(out: Path, *args: str) -> Result:
    return CliRunner().invoke(app, ["demo", "--out", str(out), *args])


@pytest.mark.slow
def test_the_commands_that_the_demo_suggests_have_something_to_say(tmp_path: Path) -> None:
    result = run(tmp_path)
    assert result.exit_code == 0, result.output
    assert (tmp_path / "run" / "report.html").read_text("utf-8").startswith("<!")
    assert load_book(tmp_path / "book.yaml").instruments[0].id.endswith("@synthetic")
    assert "Breakers that tripped: flash_move 2." in result.stdout
    explain, what_if, serve = (shlex.split(line, comments=True)[1:] for line in result.stdout.splitlines()[-3:])
    assert serve == ["serve", str(tmp_path / "run")]
    assert CliRunner().invoke(app, what_if).exit_code == 0
    explained = json.loads(CliRunner().invoke(app, [*explain, "--json"]).stdout)
    assert explained["luck"]["finding"] != "unknown"


@pytest.mark.slow
def test_the_demo_shows_its_flash_crash_and_fake_news(tmp_path: Path) -> None:
    def defences(*options: str) -> tuple[int, int]:
        assert run(tmp_path, "--days", "21", *options).exit_code == 0
        log = b"".join(path.read_bytes() for path in (tmp_path / "run" / "log").glob("*.jsonl"))
        return log.count(b'"rule":"flash_move"'), log.count(b'"reason":"no_price_move"')

    calm_trips, calm_flags = defences("--no-flash-crash")
    trips, flags = defences("--fake-news")
    assert calm_trips == 0 < trips
    assert flags > calm_flags + 10


@pytest.mark.slow
def test_a_model_decides_without_a_book_and_is_asked_once(tmp_path: Path) -> None:
    with stub_model() as stub:
        stub.answer = lambda _: json.dumps({"action": "SELL", "confidence": 0.9, "reasoning": "It falls."})
        args = "demo", f"--out={tmp_path}", "--days=4", f"--model=ollama:qwen3:8b@{stub.url}"
        first = quorum(*args)
        calls = stub.calls
        assert f"the first of {calls} questions.\nSELL with confidence 0.9" in first.out
        assert '"side":"sell"' in (tmp_path / "run" / "log" / "orders.jsonl").read_text()
        arena = shlex.split(first.out.splitlines()[-2], comments=True)[1:]
        assert quorum(*arena, "--workers=1", "--out", tmp_path / "arena").code == 0
        assert (quorum(*args).code, quorum("audit", tmp_path / "run").code, stub.calls) == (0, 0, calls)

        paid = quorum(*args, f"--model=openai:gpt-4o-mini@{stub.url}")
        assert (paid.code, "will likely cost" in paid.err, "--yes" in paid.err, stub.calls) == (2, True, True, calls)

        stub.answer = lambda _: "No idea."
        for _ in range(2):  # also from the cassette
            invalid = quorum(*args, "--seed=3")
            assert (invalid.code, "got no vote" in invalid.err) == (1, True)
    down = quorum(*args, "--seed=2")
    assert (down.code, down.err.count("\n"), f"server at {stub.url} is running" in down.err) == (1, 1, True)
    assert "PROVIDER:MODEL" in refusal(*args, "--model=qwen3")


def test_the_demo_log_depends_only_on_its_seed(tmp_path: Path) -> None:
    digests = []
    for seed in ("1", "1", "2"):
        assert run(tmp_path, "--days", "2", "--seed", seed).exit_code == 0
        digests.append(json.loads((tmp_path / "run" / "summary.json").read_text())["log_sha256"])
    assert digests[0] == digests[1] != digests[2]


@pytest.mark.parametrize(
    ("option", "value"), [("--days", "0"), ("--seed", "-1"), ("--bar-min", "7"), ("--mode", "whim")]
)
def test_rejects_a_bad_demo_option_in_one_sentence(option: str, value: str, tmp_path: Path) -> None:
    result = run(tmp_path, option, value)
    assert isinstance(result.exception, QuorumError)
    assert "\n" not in str(result.exception)
    assert value in str(result.exception)
    assert not list(tmp_path.iterdir())


def test_committed_examples_match_their_generator(tmp_path: Path) -> None:
    make_sample.main(tmp_path)
    made = {path.relative_to(tmp_path) for path in tmp_path.rglob("*") if path.is_file()}
    committed = {path.relative_to(EXAMPLES) for path in (EXAMPLES / "archive").rglob("*.parquet")}
    assert made == committed | {Path(name) for name in (*make_sample.BOOKS, "bars.csv")}
    for name in made:
        if name.suffix == ".parquet":
            assert pq.ParquetFile(tmp_path / name).read().equals(pq.ParquetFile(EXAMPLES / name).read()), name
        else:
            assert (tmp_path / name).read_bytes() == (EXAMPLES / name).read_bytes(), name


def test_the_sample_archive_is_smaller_than_1_mb() -> None:
    assert sum(path.stat().st_size for path in (EXAMPLES / "archive").rglob("*.parquet")) < 1_000_000


@pytest.mark.parametrize("name", make_sample.BOOKS)
def test_example_books_find_their_archive_and_instruments(name: str) -> None:
    book = load_book(EXAMPLES / name)
    assert (EXAMPLES / book.archive / "bars").is_dir()
    assert {instrument.id for instrument in book.instruments} <= set(make_sample.SAMPLE.instruments)
