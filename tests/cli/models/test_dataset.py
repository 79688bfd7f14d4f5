"""`quorum models dataset`: its summary and its one-sentence errors."""

from pathlib import Path

import pytest

from tests.support.cli.commands import SESSION, quorum, refusal


def test_export_reports_the_number_of_examples_per_file(tmp_path: Path) -> None:
    result = quorum("models", "dataset", SESSION, "--out", tmp_path / "out", "--validation-share", "0.2")
    assert result.code == 0
    heads = [line.split()[0] for line in result.out.splitlines()]
    assert heads[0] == "file"
    assert {"train.jsonl", "validation.jsonl", "split"} <= set(heads)
    assert result.out.endswith("manifest.json\n")
    written = sum(
        len((tmp_path / "out" / name).read_bytes().splitlines()) for name in ("train.jsonl", "validation.jsonl")
    )
    reported = sum(int(line.split()[-1].replace(",", "")) for line in result.out.splitlines() if ".jsonl" in line)
    assert reported == written


@pytest.mark.parametrize(
    ("args", "reason"),
    [
        (("nowhere",), "nowhere"),
        (
            (SESSION, "--validation-share", "0.2", "--split-at", "2024-01-01"),
            "--validation-share or --validation-from, not both",
        ),
        ((SESSION, "--split-at", "soon"), "'soon' is not a date or time"),
        ((SESSION, "--split-at", "1999-01-01"), "a split at 1999-01-01T00:00:00Z leaves nothing to train on"),
        ((SESSION, "--split-at", "2050-01-01"), "leaves nothing to validate on: the questions span "),
        ((SESSION, "--model", "gpt"), "no answer from 'gpt', only from "),
    ],
)
def test_rejects_a_bad_run_split_or_model_in_one_sentence(
    args: tuple[str | Path, ...], reason: str, tmp_path: Path
) -> None:
    assert reason in refusal("models", "dataset", *args, "--out", tmp_path / "out")
    assert not (tmp_path / "out").exists()


def test_export_never_writes_to_a_nonempty_folder(tmp_path: Path) -> None:
    (tmp_path / "mine").write_text("mine")
    assert "is not empty" in refusal("models", "dataset", SESSION, "--out", tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["mine"]
