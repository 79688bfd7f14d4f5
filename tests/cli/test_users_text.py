"""What users name or type stays text: it is no formula in a CSV file, and no pattern in SQL."""

import csv
import io
import shutil
from decimal import Decimal
from pathlib import Path

import pytest

from quorum.display.csv_writer import Number, write_rows
from tests.support.cli.commands import quorum

BARS = "date,open,high,low,close,volume\n" + "".join(
    f"2024-01-{day:02},{100 - day},{101 - day},{98 - day},{99 - day},1000000\n" for day in range(8, 13)
)
HOLD = "from quorum import LONG, rule\n\n\n@rule\ndef wanted(bar, last):\n    return LONG\n"


@pytest.fixture(autouse=True)
def _in_a_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def backtest(file: str) -> None:
    Path(file).write_text(BARS)
    Path("hold.py").write_text(HOLD)
    assert quorum("import", f"./{file}", "--into", "a").code == 0
    assert quorum("new", "b.yaml", "--rule", "hold.py", "--archive", "a").code == 0
    assert quorum("replay", "b.yaml", "--out", "run").code == 0


def test_only_texts_that_begin_like_a_formula_get_an_apostrophe() -> None:
    file = io.StringIO(newline="")
    texts = ["=1+2", "+1", "-1", "@a", "\t=1", "'=1"]
    others = [-1, -0.5, Decimal("-2.5"), Number("-3"), "a=b", "'a", None]
    write_rows(file, ["=name"], [[value] for value in (*texts, *others)])
    cells = [cell for (cell,) in csv.reader(io.StringIO(file.getvalue(), newline=""))]
    assert cells == ["'=name", *(f"'{text}" for text in texts), "-1", "-0.5", "-2.5", "-3", "a=b", "'a", ""]


@pytest.mark.parametrize(
    ("file", "cell"),
    [("@NQ.csv", "'-NQ@file"), ("O'Reilly.csv", "O'REILLY@file"), ("トヨタ.csv", "トヨタ@file")],
)
def test_a_symbol_from_any_file_name_is_traded_and_is_no_formula(file: str, cell: str) -> None:
    backtest(file)
    (fill,), (trip,) = (
        csv.DictReader(Path(f"run/{name}.csv").read_text("utf-8").splitlines()) for name in ("trades", "round_trips")
    )
    query = "select key, -1.5 as loss from order_filled"
    (found,) = csv.DictReader(quorum("data", "sql", query, "--run", "run", "--format", "csv").out.splitlines())
    assert fill["instrument"] == trip["instrument"] == found["key"] == cell
    assert float(trip["open_pnl"]) < 0
    assert found["loss"] == "-1.5"


def test_a_query_reads_only_the_run_that_was_named() -> None:
    backtest("ELMS.csv")
    names = ("try1", "try[1]", "try*", "tr??", "{try1}", "it's", "~", "json=1")
    for name in names:
        shutil.copytree("run", name)
    for name in names:
        answer = quorum("data", "sql", "select count(*) from order_filled", "--run", name, "--format", "csv")
        assert answer.out.split()[1:] == ["1"], name


def test_a_books_error_names_its_cause() -> None:
    for setting, cause in {
        'bar_s: "86400"': 'remove the quotation marks from "86400"',
        "bar_s: 8.64e4": "write 86400 instead of 8.64e4",
        "bar_s: 86 400": "write 86400 instead of 86 400",
        "bar_s: 86400;": "write only digits",
        "bar_s: 86400.0": "without a decimal point",
        "bar_s:86400": "with a space after each colon",
        "bar_s: " + "[" * 99: "nested deeper than 32 levels",
    }.items():
        Path("b.yaml").write_text(f"name: b\ninstruments: [{{id: A@file}}]\nfeatures:\n  {setting}\n")
        assert cause in quorum("replay", "b.yaml").err
