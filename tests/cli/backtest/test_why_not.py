"""`quorum why` on a book's file and on a run."""

import json
from pathlib import Path

import pytest

from tests.support.cli.commands import SESSION, quorum, refusal

BOOK = SESSION / "book.yaml"


def test_a_run_and_its_file_give_the_same_answer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUORUM_RISK_MAX_ORDERS_PER_DAY", "1")
    assert quorum("replay", BOOK, "--out", tmp_path, "--no-report").code == 0
    answer = quorum("why", tmp_path).out
    assert "risk.max_orders_per_day is 1, measured 1: needed fewer entries that day, or a limit of 2 or more" in answer
    assert "The last price is" not in answer
    assert quorum("why", BOOK).out.startswith(answer)

    early = json.loads(quorum("why", tmp_path, "--at", "2024-01-01T00:03", "--json").out)
    assert "warming up" in early["instruments"]["BTC/USD@test"][0]["sentence"]
    assert not early["misses"]
    assert "covers 2024-01-01" in refusal("why", tmp_path, "--at", "2025-01-01")


def test_only_an_outside_model_that_is_asked_prevents_the_backtest(tmp_path: Path) -> None:
    book = tmp_path / "book.yaml"
    archive = SESSION / "archive"
    hosted = "  claude: {kind: anthropic, model_id: claude-haiku-4-5}"
    book.write_text(BOOK.read_text().replace("\nmodels:\n", f"\nmodels:\n{hosted}\n"))
    assert "This is a backtest" in quorum("why", book, "--archive", archive).out
    book.write_text(book.read_text().replace("[vader,", "[claude,"))
    assert "calls no models" in refusal("why", book, "--archive", archive)


@pytest.mark.parametrize(("book", "words"), [("gone.yaml", "no such file"), ("runs/gone", "not the folder of a run")])
def test_a_missing_path_is_not_taken_for_a_live_book(book: str, words: str) -> None:
    assert words in refusal("why", book)
