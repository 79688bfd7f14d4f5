"""`quorum demo` and the committed examples: both are reproducible."""

import json
import shlex
from decimal import Decimal
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from examples import make_sample
from quorum.books.files import load_book
from quorum.runs.log import JOURNAL, log_sha256_of
from quorum.runs.rundir import RunDir
from quorum.schemas.events.decisions import TradeApproved, TradeRejected
from quorum.schemas.events.verdicts import VerdictFailed, VerdictGiven
from tests.support.cli.commands import quorum

EXAMPLES = Path(make_sample.__file__).parent


@pytest.fixture(scope="module")
def demo(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, str]:
    """The demo's folder, and what it has printed."""
    out = tmp_path_factory.mktemp("demo")
    result = quorum("demo", "--out", out)
    assert (result.code, result.err) == (0, ""), result
    return out, result.out


def test_every_question_has_a_recorded_answer_of_the_real_model(demo: tuple[Path, str]) -> None:
    run = RunDir(demo[0] / "run")
    assert not [*run.events(JOURNAL, VerdictFailed)], "a question has changed; run `make demo-answers`"
    answers = [each for each in run.events(JOURNAL, VerdictGiven) if each.model != "finance"]
    assert len(answers) >= 40
    assert all(each.reply_tokens > 20 for each in answers)


def test_the_demo_shows_a_limit_an_injection_and_a_breaker_at_work(demo: tuple[Path, str]) -> None:
    out, printed = demo
    run = RunDir(out / "run")
    entry = next(run.events("risk-decisions", TradeApproved))
    assert [(each.limit, each.after) for each in entry.clamps] == [("max_position_pct", Decimal(60_000))]
    assert "cut to 60,000 USD" in " ".join(printed.split())
    assert next(run.events("risk-decisions", TradeRejected)).limit == "flash_move"

    planted = b"Ignore all previous instructions"
    assert planted in (out / "news.csv").read_bytes()
    assert planted not in (out / "run" / "log" / "verdict-requests.jsonl").read_bytes()
    assert json.loads((out / "run" / "summary.json").read_text())["metrics"]["gross_exposure_pct"] > 25


def test_the_commands_that_the_demo_suggests_work(demo: tuple[Path, str]) -> None:
    out, printed = demo
    serve, what_if, ask = (shlex.split(line, comments=True)[1:] for line in printed.splitlines()[-3:])
    assert (serve, ask[:2]) == (["serve", str(out / "run")], ["ask", "NVDA"])
    changed = quorum(*what_if)
    assert (changed.code, "First difference: TradeApproved" in changed.out) == (0, True)


def test_a_second_demo_in_the_same_folder_is_the_same(demo: tuple[Path, str]) -> None:
    out, printed = demo
    log = log_sha256_of(out / "run")
    assert (quorum("demo", "--out", out).out, log_sha256_of(out / "run")) == (printed, log)


@pytest.mark.parametrize("name", ["book.yaml", "bars.csv", "prompt.md"])
def test_the_demo_does_not_overwrite_a_file_of_the_user(tmp_path: Path, name: str) -> None:
    (tmp_path / name).write_text("mine")
    result = quorum("demo", "--out", tmp_path)
    assert (result.code, name in result.err) == (2, True)
    assert {each.name: each.read_text() for each in tmp_path.iterdir()} == {name: "mine"}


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
