"""The command an import prints stores the same bytes, its advice works, and no guess makes a value known early."""

import csv
import io
import json
import shlex
from datetime import UTC, date, datetime, timedelta
from itertools import permutations
from random import Random

import pytest

from quorum.importers.files.settings import ImportSettings, MissingOptionError
from quorum.schemas.base import NS_PER_S
from quorum.schemas.errors import ArchiveError
from tests.support.cli.commands import quorum
from tests.support.importers.files.files import contents, imported, rows, text_file
from tests.support.importers.files.workbooks import workbook
from tests.support.system.bugs import Bug, planted
from tests.support.tiers import sized

DAYS = [date(2024, 1, 8) + timedelta(days=n) for n in range(19) if n % 7 < 5]
MINUTES = [datetime(2024, 1, 16, 9, 30, tzinfo=UTC) + timedelta(minutes=30 * n) for n in range(1, 14)]
QUARTERS = [date(2022, 12, 31), date(2023, 3, 31), date(2023, 6, 30), date(2023, 9, 30), date(2023, 12, 31)]
SUNDAYS = [date(2024, 1, 7) + timedelta(weeks=n) for n in range(8)]
TABLES = {
    "daily bars": (
        "",
        [["Date", "Open", "High", "Low", "Last Price", "Trader's mood"]]
        + [[day, 20.25 + n, 22.5 + n, 19.75 + n, 21.5 + n, "müde, aber glücklich"] for n, day in enumerate(DAYS)],
    ),
    "bars dated by their close": ("", [[f"{at:%F %R}", 7.5, 9.25, 7.25, 8.5, 300 + n] for n, at in enumerate(MINUTES)]),
    "closes of two stocks": (
        "",
        [["Date", "ELM", "OAK"]] + [[day, 40.5 + n % 3, 90.25 + n % 4] for n, day in enumerate(DAYS)],
    ),
    "dividends": ("", [["Ex Date", "Pay Date", "Dividend"]] + [[x, x + timedelta(days=9), 0.25] for x in QUARTERS]),
    "earnings": (
        "series",
        [["Quarter", "Told on", "EPS"]] + [[x, x + timedelta(days=33), 1.5 + n] for n, x in enumerate(QUARTERS)],
    ),
    "revenue": ("series", [["date", "revenue"]] + [[day, 410.5 + n] for n, day in enumerate(QUARTERS)]),
    "searches": ("series", [["Week", "searches"]] + [[day + timedelta(weeks=1), 3.5 + day.day] for day in SUNDAYS]),
    "news": (
        "",
        [["Published", "Headline"]]
        + [[f"{at:%F %R}", f"Café Elm öffnet heute seine {n}. Filiale in München"] for n, at in enumerate(MINUTES)],
    ),
}
BUGS = {
    "prints-another-time": Bug(
        "", 0, "importers.files.bar_times", '"close" if is_shown else "open"', '"open" if is_shown else "close"'
    ),
    "quotes-nothing": Bug("", 0, "cli.data.importing", "in shlex.join(words))", 'in " ".join(words))'),
    "takes-the-earlier-date": Bug("", 0, "importers.files.date_columns", "if not later:", "if later:"),
    "takes-the-first-date": Bug("", 0, "importers.files.date_columns", "if is_ex_date or ", "if not is_ex_date or "),
    "advises-a-used-column": Bug("", 0, "importers.files.near_kinds", "if name not in taken]", "if name in taken]"),
}


def as_csv(table, separator=",", line_end="\n", written=str):
    text = io.StringIO()
    csv.writer(text, delimiter=separator, lineterminator=line_end).writerows([*map(written, row)] for row in table)
    return text.getvalue()


def in_german(cell):
    if isinstance(cell, date):
        return f"{cell:%d.%m.%Y}"
    return str(cell).replace(".", ",") if isinstance(cell, float) else cell


def in_sheet(cell):
    return datetime(cell.year, cell.month, cell.day, tzinfo=UTC) if isinstance(cell, date) else cell


FORMS = {
    "plain": lambda table: as_csv(table).encode(),
    "Excel's UTF-8": lambda table: as_csv(table, line_end="\r\n").encode("utf-8-sig"),
    "Excel's Unicode text": lambda table: as_csv(table, "\t", "\r\n").encode("utf-16"),
    "German Excel": lambda table: as_csv(table, ";", "\r\n", in_german).encode("cp1252"),
    "workbook": None,
}


def saved(folder, table, form):
    folder.mkdir()
    if FORMS[form]:
        return text_file(folder / "ELM's file.csv", FORMS[form](table))
    return workbook(folder / "ELM's file.xlsx", {"Sheet1": [[*map(in_sheet, row)] for row in table]})


def check_printed_command(folder, name, form):
    """Import a table twice, the second time by the printed command, and return the three rows that it shows."""
    kind, table = TABLES[name]
    file = saved(folder / form, table, form)
    archive = file.parent / "archive"
    first = quorum("import", *kind.split(), file, "--into", archive)
    assert first.code == 0, first.err
    stored = contents(archive)
    archive.rename(file.parent / "first")

    (command,) = (line for line in first.out.splitlines() if line.startswith("  quorum import "))
    assert "'" in command
    second = quorum(*shlex.split(command)[1:])
    assert (second.code, second.err) == (0, "")
    assert command in second.out.splitlines()
    assert without_reports(contents(archive)) == without_reports(stored)
    (report,) = archive.glob("_reports/*.json")
    return json.loads(report.read_bytes())["examples"]


def without_reports(files):
    return {name: content for name, content in files.items() if not name.startswith(("_reports", "_unmodeled"))}


@pytest.mark.parametrize("name", TABLES)
def test_the_printed_command_stores_the_same_bytes_however_the_file_was_saved(tmp_path, name):
    plain, *others = (check_printed_command(tmp_path, name, form) for form in FORMS)
    assert len(plain) == 3
    assert others == [plain] * len(others)


def in_ns(day):
    return int(datetime(day.year, day.month, day.day, tzinfo=UTC).timestamp()) * NS_PER_S


def answered(file, kind, right):
    """Import a file, and answer any question by the right entry of `--map`, which it has to offer."""
    try:
        imported(file, ImportSettings(kind=kind))
    except MissingOptionError as question:
        assert "=".join(right) in question.choices  # noqa: PT017 - the import need not ask
        imported(file, ImportSettings(kind=kind, mapping=dict([right])))
    return rows(file.parent / "archive", kind)


def check_dates_in_any_order(folder, seed):
    """The names of the columns tell nothing, and their order is drawn."""
    random = Random(seed)
    told = [day + timedelta(days=random.randint(20, 60)) for day in QUARTERS]
    columns = {
        "a day": [(day - timedelta(days=80)).replace(day=1) for day in QUARTERS],
        "b day": QUARTERS,
        "c day": told,
    }
    order = random.choice([*permutations(columns), *permutations(["b day", "c day"])])

    def file(name, header):
        (folder / name).mkdir()
        table = [[*order, header], *zip(*map(columns.get, order), range(1, len(told) + 1), strict=True)]
        return text_file(folder / name / "ELM.csv", as_csv(table))

    figures = answered(file("series", "eps"), "series", ("observed_at", "c day"))
    assert [row["observed_at"] for row in figures] == [in_ns(day + timedelta(days=1)) for day in told]
    assert {row["occurred_at"] for row in figures} == {*map(in_ns, QUARTERS)}
    dividends = answered(file("actions", "dividend"), "actions", ("ts", "c day"))
    assert [row["occurred_at"] for row in dividends] == [*map(in_ns, told)]


@pytest.mark.parametrize("seed", range(sized(12, nightly=100)))
def test_no_order_of_several_dates_makes_a_value_known_early(tmp_path, seed):
    check_dates_in_any_order(tmp_path, seed)


def check_advice(folder, header, cells):
    text = header + "".join(f"{day} 00:00Z,{cells.format(n=n + 1)}\n" for n, day in enumerate(DAYS))
    file = text_file(folder / "ELM.csv", text)
    with pytest.raises(ArchiveError) as refusal:
        imported(file, ImportSettings())
    assert refusal.value.facts["mappings"]
    for mapping in refusal.value.facts["mappings"]:
        (report,) = imported(file, ImportSettings(mapping=mapping), dry=True)
        assert report.rows_kept >= len(DAYS) - 1, mapping


UNFIT = [
    ("", "0.00{n}"),
    ("ex_date,symbol,payout\n", "ELM,0.00{n}"),
    ("time,takings\n", "0.00{n}"),
    ("time,bid,asking\n", "0.0001,0.00{n}"),
    ("time,open,close\n", "5,5.{n}"),
]


@pytest.mark.parametrize(("header", "cells"), UNFIT)
def test_each_piece_of_advice_works(tmp_path, header, cells):
    check_advice(tmp_path, header, cells)


@pytest.mark.parametrize("bug", BUGS)
def test_the_laws_catch_a_planted_bug(tmp_path, bug):
    def check_all():
        check_advice(tmp_path, *UNFIT[3])
        for seed in range(6):
            (tmp_path / str(seed)).mkdir()
            check_dates_in_any_order(tmp_path / str(seed), seed)
        check_printed_command(tmp_path, "bars dated by their close", "plain")

    with planted(bug, BUGS), pytest.raises((AssertionError, ArchiveError, ValueError)):
        check_all()
