"""A time or a number has the same value in every kind of file, however it is spelled."""

import csv
import io
import random
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path
from typing import Any

import pytest

from quorum.importers.files.batch import ImportBatch
from quorum.importers.files.run import read_batches
from quorum.importers.files.settings import ImportSettings, MissingOptionError
from quorum.schemas.base import NS_PER_DAY, NS_PER_S
from tests.support.importers.files.files import text_file

ROWS = 6
MONTHS = {
    "German": "Jan. Feb. März Apr. Mai Juni Juli Aug. Sept. Okt. Nov. Dez.",
    "French": "janv. févr. mars avr. mai juin juil. août sept. oct. nov. déc.",
    "Spanish": "enero febrero marzo abril mayo junio julio agosto septiembre octubre noviembre diciembre",
}
DATES = (
    *"%Y-%m-%d %Y/%m/%d %Y.%m.%d %Y%m%d %d.%m.%Y %d/%m/%Y %m/%d/%Y %d-%b-%y %d%b%Y %Y年%m月%d日".split(),
    *("%b %d, %Y", "%a, %d %B %Y", "%d. German %Y", "%d French %Y", "%d de Spanish de %Y"),
)
CLOCKS = ("%H:%M", "%H:%M:%S", "%H:%M:%S.000", "%I:%M %p", "%I:%M:%S%p", "%Hh%M", "%H時%M分")
ZONES = {
    "Z": 0,
    " UTC": 0,
    " gmt": 0,
    "+05:30": 5.5,
    " -0300": -3,
    " (UTC+8)": 8,
    " GMT-5": -5,
    " JST": 9,
    " PDT": -7,
    " Asia/Seoul": 9,
    " Japan Standard Time": 9,
    " +0800 CST": 8,
    " Etc/GMT+4": -4,
    " 北京时间": 8,
}
"""How a cell may end, and the hours by which its clock is ahead of UTC."""
NUMBERS: dict[str, Callable[[float], str]] = {
    "plain": "{:.2f}".format,
    "three decimals": "{:.3f}".format,
    "exponent": "{:.8e}".format,
    "dollars": "${:,.2f}".format,
    "code": "{:,.2f} USD".format,
    "German": lambda value: f"{value:,.2f} €".translate(str.maketrans(",.", ".,")),
    "French": lambda value: f"{value:,.2f}".translate(str.maketrans(",.", "\u202f,")),
    "Swiss": lambda value: f"CHF {value:,.2f}".replace(",", "'"),
    "thousands": lambda value: f"{value / 1_000:.5f}K",
}
COLUMNS = {
    "bars": ("open", "high", "low", "close"),
    "ticks": ("price", "size"),
    "series": ("value",),
    "funding": ("rate",),
    "actions": ("dividend",),
    "news": ("title",),
}
VALUE = {"bars": "close", "ticks": "price", "series": "reading", "funding": "rate", "actions": "per_share"}


def batch_of(folder: Path, kind: Any, times: Sequence[str], values: Sequence[str] = (), **form: str) -> ImportBatch:
    """Read a coin's file. `form` may have a `title`, a `header` of the times, a `zone` for each row, and options."""
    text = io.StringIO()
    writer = csv.writer(text)
    zone = [form["zone"]] if "zone" in form else []
    writer.writerow([form.get("header", "time"), *COLUMNS[kind], *["Timezone"] * len(zone)])
    for time, value in zip(times, values or ["5"] * len(times), strict=True):
        writer.writerow([time, *["Acme wins a large order" if kind == "news" else value] * len(COLUMNS[kind]), *zone])
    path = text_file(folder / "BTCUSD.csv", form.get("title", "") + "\n" + text.getvalue())
    settings = ImportSettings(kind=kind, tz=form.get("tz", ""), delay_ms=form.get("delay_ms"))
    (batch,) = read_batches(path, folder, settings)
    return batch


def seconds(folder: Path, kind: str, times: Sequence[str], **form: str) -> list[int]:
    table = batch_of(folder, kind, times, **form).table
    return [at // NS_PER_S for at in table["number" if kind == "bars" else "occurred_at"].to_pylist()]


def spelled(at: datetime, form: str) -> str:
    for language, names in MONTHS.items():
        form = form.replace(language, names.split()[at.month - 1])
    return at.strftime(form)


def hours_from(start: datetime) -> list[datetime]:
    return [start + timedelta(hours=hour) for hour in range(ROWS)]


@pytest.mark.parametrize("seed", range(45))
def test_a_time_is_the_same_in_every_kind(tmp_path: Path, seed: int) -> None:
    draw = random.Random(seed)
    zone = list(ZONES)[seed % len(ZONES)]
    clock = timezone(timedelta(hours=ZONES[zone]))
    start = datetime(
        draw.randint(1995, 2030), draw.randint(1, 12), draw.randint(13, 27), draw.randrange(24), 15, tzinfo=clock
    )
    form = f"{DATES[seed % len(DATES)]} {draw.choice(CLOCKS)}{zone}".replace("%pZ", "%p Z")
    moments = hours_from(start)
    for kind in ("bars", "ticks", "series", "funding", "news"):
        assert seconds(tmp_path, kind, [spelled(at, form) for at in moments]) == [at.timestamp() for at in moments], (
            kind
        )


@pytest.mark.parametrize("form", DATES)
def test_a_date_is_the_same_in_every_kind(tmp_path: Path, form: str) -> None:
    days = [datetime(2024, 9, 28, tzinfo=UTC) + timedelta(days=day) for day in range(ROWS)]
    cells = [spelled(day, form) for day in days]
    starts = [day.timestamp() for day in days]
    assert seconds(tmp_path, "bars", cells) == seconds(tmp_path, "actions", cells) == starts
    ends = [start + NS_PER_DAY // NS_PER_S for start in starts]
    assert seconds(tmp_path, "series", cells) == seconds(tmp_path, "news", cells, tz="UTC") == ends


@pytest.mark.parametrize("name", NUMBERS)
def test_a_number_is_the_same_in_every_kind(tmp_path: Path, name: str) -> None:
    draw = random.Random(name)
    values = [draw.randrange(50_000, 200_000) / 100 for _ in range(ROWS)]
    times = [f"2024-03-{day:02}T10:00Z" for day in range(4, 4 + ROWS)]
    for kind, column in VALUE.items():
        table = batch_of(tmp_path, kind, times, list(map(NUMBERS[name], values))).table
        assert table[column].to_pylist() == values, kind


JUNE = hours_from(datetime(2024, 6, 3, 9, 15, tzinfo=UTC))
LOCAL = [f"{at:%Y-%m-%d %H:%M}" for at in JUNE]


@pytest.mark.parametrize("kind", ["bars", "ticks", "series", "news"])
@pytest.mark.parametrize(
    ("place", "statement", "hours"),
    [
        ("header", "Time (UTC-5)", -5),
        ("header", "Date (GMT+05:30)", 5.5),
        ("header", "Time (PT)", -7),
        ("header", "timestamp_jst", 9),
        ("header", "Time (Tokyo)", 9),
        ("header", "Time [Europe/London]", 1),
        ("zone", "Asia/Singapore", 8),
        ("header", "time_new_york", -4),
        ("zone", "-0400", -4),
        ("title", "All times are in Eastern Time", -4),
        ("title", "Timezone,UTC+3", 3),
        ("title", "Exported at 10:02 CEST\nHourly prices (UTC+8)", 8),
    ],
)
def test_a_zone_counts_wherever_it_is_stated(
    tmp_path: Path, kind: str, place: str, statement: str, hours: float
) -> None:
    assert seconds(tmp_path, kind, LOCAL, **{place: statement}) == [at.timestamp() - hours * 3_600 for at in JUNE]


@pytest.mark.parametrize("kind", ["bars", "series", "news"])
@pytest.mark.parametrize(
    ("ending", "form"),
    [
        (" NPT", {}),
        (" Nepal Time", {}),
        ("", {"header": "Time (NPT)"}),
        ("", {"header": "Time NPT"}),
        ("", {"zone": "NPT"}),
        ("", {"title": "All times are NPT"}),
        ("", {"title": "Time zone: NPT"}),
    ],
)
def test_an_unknown_zone_is_asked_for(tmp_path: Path, kind: str, ending: str, form: dict[str, str]) -> None:
    cells = [cell + ending for cell in LOCAL]
    with pytest.raises(MissingOptionError, match=r"N(PT|epal).*--tz"):
        seconds(tmp_path, kind, cells, **form)
    assert seconds(tmp_path, kind, cells, tz="UTC+5:45", **form)[0] == JUNE[0].timestamp() - 5.75 * 3_600


@pytest.mark.parametrize(("ending", "header", "latest"), [(" CST", "time", -6), ("", "Time (EST)", -5)])
def test_a_zone_with_two_meanings_is_asked_for_prices_and_the_later_for_texts(
    tmp_path: Path, ending: str, header: str, latest: int
) -> None:
    cells = [cell + ending for cell in LOCAL]
    with pytest.raises(MissingOptionError, match="several meanings"):
        seconds(tmp_path, "bars", cells, header=header)
    assert seconds(tmp_path, "news", cells, header=header)[0] == JUNE[0].timestamp() - latest * 3_600


def test_trading_hours_decide_what_est_means_in_summer(tmp_path: Path) -> None:
    opening = datetime(2024, 6, 3, 9, 30, tzinfo=UTC)
    cells = [f"{opening + timedelta(minutes=30 * bar):%Y-%m-%d %H:%M}" for bar in range(13)]
    assert seconds(tmp_path, "bars", cells, header="Time (EST)")[0] == opening.timestamp() + 4 * 3_600


def test_tz_may_repeat_the_name_in_the_cells(tmp_path: Path) -> None:
    assert "tz" in batch_of(tmp_path, "bars", [f"{cell} JST" for cell in LOCAL], tz="Asia/Tokyo").used


@pytest.mark.parametrize(
    ("label", "end"),
    [
        *((label, "2024-03-01") for label in ("2024-02", "2024M02", "Feb 2024", "2024年2月", "202402")),
        *((label, "2024-09-29") for label in ("2024Q2", "2024-Q2", "Q2 2024")),
        ("2024", "2025-05-01"),
    ],
)
def test_a_period_of_a_series_is_known_no_earlier_than_its_end(tmp_path: Path, label: str, end: str) -> None:
    stated = {"delay_ms": 0} if end == "2024-03-01" else {}  # a month's delay is asked for
    (observed_at,) = batch_of(tmp_path, "series", [label], **stated).table["observed_at"].to_pylist()
    assert observed_at == datetime.fromisoformat(f"{end}T00:00Z").timestamp() * NS_PER_S
