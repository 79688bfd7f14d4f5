"""An option that is true, or that nothing needs, changes nothing. One that the user counts on acts, or is refused."""

from datetime import UTC, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.cli.commands import SESSION, quorum
from tests.support.system.bugs import Bug, planted

NEW_YORK = "America/New_York"
TIMES = [datetime(2024, 3, 8, tzinfo=UTC) + timedelta(hours=n) for n in range(96)]  # summer time begins in them
ZONES = {"utc.parquet": "UTC", "york.parquet": NEW_YORK, "unix.csv": "UTC", "utc.csv": "UTC", "york.csv": NEW_YORK}
NEEDLESS = "--source paper", "--keep-suspicious", "--clock-skew 5", "--embeddings minilm"
BUGS = {
    "refuses-a-true-zone": Bug(
        "", 0, "importers.files.time_zones", "if np.array_equal(_clock_offsets", "if not np.array_equal(_clock_offsets"
    ),
    "refuses-all": Bug("", 0, "display.idle_options", "if option.is_counted_on:", "if option:"),
    "refuses-none": Bug("", 0, "display.idle_options", "if option.is_counted_on:", "if not option:"),
    "names-twice": Bug("", 0, "cli.options", "if is_refused or name not in named:", "if name:"),
}


def write(file: Path) -> Path:
    zone = ZONES[file.name]
    prices = [100 + n % 7 for n in range(len(TIMES))]
    if file.suffix == ".parquet":
        pq.write_table(pa.table({"time": pa.array(TIMES, pa.timestamp("ms", zone)), "close": prices}), file)
        return file
    cells = [int(at.timestamp()) if file.stem == "unix" else at.astimezone(ZoneInfo(zone)).isoformat() for at in TIMES]
    file.write_text("time,close\n" + "".join(f"{at},{price}\n" for at, price in zip(cells, prices, strict=True)))
    return file


def imported(file: Path, options: str) -> tuple[int, int, list[pa.Table]]:
    """Return the exit code of an import, the number of options that it calls unused, and the bars that it stores."""
    into = file.parent / f"archive {options}".replace("/", " ")
    result = quorum("import", "bars", file, "--instrument", "ETH/USD@file", "--into", into, *options.split())
    return result.code, result.err.count(" is unused"), [*map(pq.read_table, sorted(into.glob("bars/**/*.parquet")))]


def check_import(file: Path) -> None:
    _, _, bars = imported(write(file), "")
    assert bars
    for true in f"--tz {ZONES[file.name]}", "--symbol ETH", "--key ETH":
        assert imported(file, true) == (0, 0, bars), true
    for needless in NEEDLESS:
        assert imported(file, needless) == (0, 1, bars), needless
    for false in "--tz Asia/Tokyo", "--symbol BTC", "--key BTC":
        assert imported(file, false) == (2, 0, []), false


def check_command(command: tuple[str | Path, ...], needless: str, counted_on: str) -> None:
    plain = quorum(*command)
    given = quorum(*command, *needless.split())
    assert (given.code, given.out) == (plain.code, plain.out)
    assert given.err.count(" is unused") == needless.count("--")
    refused = quorum(*command, *counted_on.split())
    assert (refused.code, refused.out) == (2, "")


@pytest.mark.parametrize("name", ZONES)
def test_an_import_takes_true_and_needless_options_and_refuses_false_ones(tmp_path: Path, name: str) -> None:
    check_import(tmp_path / name)


@pytest.mark.parametrize(
    ("command", "needless", "counted_on"),
    [
        (("data", "schema"), "--force", "--check"),
        (("compare", SESSION, SESSION), "--force --archive elsewhere", "--benchmark BTC"),
        (("why", SESSION), "--archive elsewhere --cassette elsewhere --book other", "--set cash=1"),
    ],
)
def test_a_command_prints_the_same_with_a_needless_option(
    command: tuple[str | Path, ...], needless: str, counted_on: str
) -> None:
    check_command(command, needless, counted_on)


def check_named_once(folder: Path) -> None:
    """Both the lack of Kafka and the lack of a lake leave the option idle. The missing book then ends the command."""
    assert quorum("live", folder / "none.yaml", "--every", "5").err.count("--every is unused") == 1


def test_an_option_is_named_once(tmp_path: Path) -> None:
    check_named_once(tmp_path)


@pytest.mark.parametrize("bug", BUGS)
def test_the_laws_catch_a_planted_bug(tmp_path: Path, bug: str) -> None:
    def check_all() -> None:
        check_import(tmp_path / "utc.parquet")
        check_named_once(tmp_path)

    with planted(bug, BUGS), pytest.raises(AssertionError):
        check_all()
