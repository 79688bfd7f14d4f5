"""However a CSV file is damaged, each of its lines is stored or counted, and no damaged line costs another."""

from datetime import date, timedelta
from pathlib import Path
from random import Random

import pytest

from quorum.importers.files.row_validation import examine
from quorum.importers.files.run import read_batches
from quorum.importers.files.settings import ImportSettings
from quorum.schemas.errors import ArchiveError
from tests.support.importers.files.files import imported, rows, text_file

DAYS = [date(2023, 1, 1) + timedelta(n) for n in range(80)]


def title(number: int) -> str:
    return f"Acme gives{', at last,' * (number % 5 == 0)} an update on furnace {number}"


def clean_lines(kind: str, separator: str, chance: Random) -> list[str]:
    """Return a header and a row for each day, with the columns in any order."""
    if kind == "bars":
        table = [["date", "open", "high", "low", "close", "volume"]]
        table += [[str(day), "100.5", "300.5", "99.5", f"{100 + n}.25", "5000"] for n, day in enumerate(DAYS)]
    else:
        table = [["published", "ticker", "title", "source"]]
        table += [[f"{day}T09:30:00Z", "ACME", title(n), "Wire"] for n, day in enumerate(DAYS)]
    order = chance.sample(range(len(table[0])), len(table[0]))
    return [separator.join(f'"{row[n]}"' if separator in row[n] else row[n] for n in order) for row in table]


def damaged(line: str, separator: str, chance: Random) -> str:
    at = chance.randrange(1, len(line))
    cell = chance.choice([0, *(n + 1 for n, each in enumerate(line) if each == separator)])
    return chance.choice(
        [
            f'{line[:cell]}"{line[cell:]}',
            f'{line}"',
            line[:at] + chance.choice(['"', '""', separator, "\n", "\0", "é"]) + line[at:],
            line[:at],
            line[at:],
            line.replace('"', "", 1),
            line + line,
            line + "\n" + chance.choice(["", "  ", separator * 3, '"', "null", "Page 2"]),
        ]
    )


@pytest.mark.parametrize("kind", ["bars", "news"])
@pytest.mark.parametrize("separator", [",", ";", "\t"])
def test_each_line_is_stored_or_counted(tmp_path: Path, kind: str, separator: str) -> None:
    for seed in (*range(10), 27, 45, 180):
        chance = Random(f"{kind}{separator}{seed}")
        header, *lines = clean_lines(kind, separator, chance)
        hit = chance.sample(range(len(lines)), chance.randint(1, 8))
        lines = [damaged(line, separator, chance) if n in hit else line for n, line in enumerate(lines)]
        text = "\n".join([header, *lines, ""]).replace("\n", chance.choice(["\n", "\r\n"]))
        (batch,) = read_batches(
            text_file(tmp_path / "ACME.csv", text), tmp_path, ImportSettings(key="ACME" * (kind == "news"), symbol="*")
        )
        stored = examine(batch)
        report = batch.report

        assert sum(report.lines.values()) == text.count("\n"), seed
        assert report.lines["rows"] == len(stored) + report.rows_dropped, seed
        assert report.lines["header"] == 1, seed
        values = set(stored["close" if kind == "bars" else "title"].to_pylist())
        intact = {100.25 + n if kind == "bars" else title(n) for n in range(len(DAYS)) if n not in hit}
        assert intact <= values, seed


def headlines(changed: dict[int, str]) -> str:
    return "published,ticker,title\n" + "".join(
        f"{day}T09:30:00Z,ACME,{changed.get(n, f'Acme opens its furnace number {n}')}\n" for n, day in enumerate(DAYS)
    )


@pytest.mark.parametrize(
    "changed",
    [
        {20: '"We are on plan says the chief'},
        {20: '"We are on plan, says the chief'},
        {20: '"We are on plan says the chief', 60: 'Acme sells pipes of 12"'},
        {20: '"No" is what the chief says'},
        {20: '"Acme, Inc. says "no" to the bid"'},
    ],
)
def test_a_stray_quotation_mark_is_text(tmp_path: Path, changed: dict[int, str]) -> None:
    path = text_file(tmp_path / "news.csv", headlines(changed | {70: '"Acme beats, but trims"'}))
    (report,) = imported(path, ImportSettings())
    titles = [row["title"] for row in rows(tmp_path / "archive", "news")]
    assert len(titles) == len(DAYS)
    assert {n: titles[n] for n in (*changed, 70)} == changed | {70: "Acme beats, but trims"}
    assert any("stray quotation mark" in note and "line 22" in note for note in report.notes)


def test_a_text_may_span_lines_and_later_lines_keep_their_numbers(tmp_path: Path) -> None:
    text = 'Acme plans for 2024:\n\nfurnaces, pipes, and more on 2024-03-01\nsays ""Wire""'
    path = text_file(tmp_path / "news.csv", headlines({1: f'"{text}"', 5: "one, too many"}))
    (report,) = imported(path, ImportSettings(max_lost_pct=5))
    assert rows(tmp_path / "archive", "news")[1]["title"] == text.replace('""', '"')
    assert report.lines == {"rows": len(DAYS), "header": 1, "within quoted texts": 3}
    assert [finding.example[:8] for finding in report.dropped.values()] == ["line 10:"]


def test_a_row_that_is_cut_off_in_a_quotation_is_named(tmp_path: Path) -> None:
    with pytest.raises(ArchiveError, match=r"a quotation mark is not closed \(line 82: "):
        imported(text_file(tmp_path / "news.csv", headlines({}) + '2023-04-01T09:30:00Z,"AC'), ImportSettings())


@pytest.mark.parametrize("depth", [40, 5_000])
@pytest.mark.parametrize("form", ["{}\n", "[{}]"])
def test_nesting_is_refused_as_nesting(tmp_path: Path, form: str, depth: int) -> None:
    row = '{"date":"2024-01-02","title":"Acme wins","more":' + "[" * depth + "]" * depth + "}"
    with pytest.raises(ArchiveError, match="is nested deeper than 32 levels"):
        imported(text_file(tmp_path / "news.json", form.format(row)), ImportSettings())
