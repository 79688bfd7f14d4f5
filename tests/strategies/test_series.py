"""A strategy reads a series as it was known at the time: from files, frames and events."""

import json
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import quorum as api
from quorum.archive.reader.archive import open_archive
from quorum.books.files import build_book, read_settings
from quorum.market.frame import Frame, Published
from quorum.replay.backtest import Backtest, Data
from quorum.schemas.base import MARKET, NS_PER_DAY, NS_PER_S
from quorum.schemas.book.code import Code
from quorum.schemas.book.parse import parse_book
from quorum.schemas.events.decisions import PositionWanted
from quorum.schemas.events.market import FundingSettled, SeriesPublished
from quorum.schemas.events.operations import AlertRaised
from quorum.strategies.host.host import CodeHost
from quorum.strategies.library import library
from quorum.streams.ops.warm_up_bars import histories
from tests.support.agents.builders import BTC, make_book
from tests.support.agents.scene import Scene, all_of
from tests.support.cli.commands import quorum
from tests.support.cli.markets import dates, import_bars, summary_of, write_book
from tests.support.replay.market import IDS, Market
from tests.support.replay.memorylog import MemoryLog
from tests.support.strategies.live import LiveBook
from tests.support.streams.transports.embedded.rig import running

pytestmark = pytest.mark.filterwarnings("ignore::quorum.CaveatWarning")
HEAD = "from quorum import rule\nfrom quorum.indicators import across, series, sma\n"
DAYS = dates("2024-03-04", 8)
A = "A@file"
B = "B@file"


def source(parameters: str) -> str:
    """Return a rule that turns on every bar, so that the log shows its parameters."""
    return f"{HEAD}@rule\ndef wanted(bar, last, {parameters}):\n    return 1 - last\n"


FRAME = next(iter(Market(3, minutes=30).frames(1000)))
TIMES = FRAME.observed_at[[0, -1]].tolist()
Row = tuple[int, int, int, float]
ROWS = st.lists(
    st.tuples(
        st.builds(int.__add__, st.sampled_from(FRAME.observed_at.tolist()), st.sampled_from([-1, 0, 1])),
        st.integers(1, 4).map(lambda days: TIMES[0] - days * NS_PER_DAY),
        st.integers(-1, 1),
        st.integers(-99, 99).map(float),
    ),
    max_size=12,
).map(lambda rows: sorted(rows, key=lambda row: row[0]))


def seen(parameters: str, rows: list[Row], step: int = 1000, *, as_events: bool = False) -> list[tuple[int, str, str]]:
    """Return when the rule turned in which instrument, and why. The desk restarts after every frame."""
    rule = Code.of("r.py", source(parameters))
    log = MemoryLog()
    book = parse_book({"name": "b", "instruments": [{"id": each} for each in IDS[:2]], "strategy": {"rule": rule}})
    at, about, k, values = np.array([[*map(int, row)] for row in rows], np.int64).reshape(-1, 4).T.copy()
    frame = Frame(
        FRAME.instruments,
        *FRAME.columns,
        series={} if as_events else {"x": Published(at, about, k, values.astype(float), at)},
    )
    events = [
        SeriesPublished(id=f"{n}", key=[*IDS, MARKET][k], occurred_at=about, observed_at=at, name="x", reading=value)
        for n, (at, about, k, value) in enumerate(rows if as_events else ())
    ]
    run = Backtest(book, Data(()), sink=log)
    for _ in run.run((frame.cut(lo, lo + step) for lo in range(0, len(frame), step)), events):
        saved = run.checkpoint()
        run.strategy = CodeHost(run.desk)
        run.restore(saved)
    return [
        (each["observed_at"], each["key"], each["reason"]) for each in map(json.loads, log.lines.get("signals", ()))
    ]


@pytest.mark.slow
@settings(max_examples=25)
@given(ROWS)
def test_a_rule_sees_the_latest_version_of_the_latest_value(rows: list[Row]) -> None:
    turns = seen('x=series("x", default=100)', rows)
    assert len(turns) > 20
    for at, key, reason in turns:
        known = sorted((row for row in rows if row[0] <= at and row[2] in (-1, IDS.index(key))), key=lambda row: row[1])
        assert reason.endswith(f": x {known[-1][3] if known else 100:g}")


@pytest.mark.slow
@settings(max_examples=25)
@given(ROWS, ROWS, st.sampled_from(FRAME.observed_at.tolist()), st.sampled_from(["", 'all=across(series("x"))']))
def test_neither_the_future_nor_the_way_of_delivery_changes_the_past(
    rows: list[Row], others: list[Row], cut: int, more: str
) -> None:
    parameters = f'mean=sma(2, of=series("x")), slow=series("x").every("3m"), {more}'
    whole = seen(parameters, rows)
    past = [row for row in rows if row[0] <= cut]
    assert seen(parameters, rows, 7) == seen(parameters, rows, 11, as_events=True) == whole
    for future in ([], [row for row in others if row[0] > cut]):
        assert [x for x in seen(parameters, past + future) if x[0] <= cut] == [x for x in whole if x[0] <= cut]


def prepared(folder: Path, text: str, parameters: str, *options: str, ids: tuple[str, ...] = (A,)) -> Path:
    for each in ids:
        import_bars(folder, each, DAYS, [100] * 8)
    (folder / "x.csv").write_text(text)
    kind = "funding" if "funding" in parameters else "series"
    result = quorum("import", kind, folder / "x.csv", "--into", folder / "archive", *options)
    assert result.code == 0, result
    book = write_book(folder, ids)
    (folder / "rule.py").write_text(source(parameters))
    return book


def shown(book: Path, *options: str) -> list[float]:
    summary_of(book, *options)
    lines = (book.parent / "run/log/signals.jsonl").read_text().splitlines()
    return [float(json.loads(line)["reason"].split()[-1]) for line in lines]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("date,x,y,note\n2024-03-08,1,7,a\n2024-03-09,.,7,b\n2024-03-10,-2,7,c\n", [1, 1, -2, -2]),
        ("time,value\n2024-03-10 00:00:00,1\n2024-03-11 00:00:00,2\n", [1, 2]),
        ("time,value\n2024-03-10 00:00:00+09:00,1\n2024-03-11 00:00:00+09:00,2\n", [1, 2]),
        ("date,symbol,name,value\n2024-03-10,A,x,1\n2024-03-11,B,x,2\n2024-03-11,A,y,3\n", [1, 1]),
        ("date,known_at,x\n2024-02-01,2024-03-09,1\n2024-01-01,2024-03-10,9\n2024-02-01,2024-03-11,2\n", [1, 1, 2]),
        ("date,known_at,x\n2024-02-01,2024-03-10T13:30:00Z,1\n", [1, 1]),
    ],
    ids=["wide", "midnight", "local midnight", "long", "revised", "timed"],
)
def test_files_are_imported(tmp_path: Path, text: str, expected: list[float]) -> None:
    assert shown(prepared(tmp_path, text, 'x=series("x")')) == expected
    assert quorum("data", "check", tmp_path / "archive").code == 0


def test_funding_is_a_series_from_the_next_bar_on(tmp_path: Path) -> None:
    text = "time,rate\n2024-03-10 16:00,0.001\n2024-03-11 00:00,0.002\n"
    assert shown(prepared(tmp_path, text, 'x=series("funding")', "--instrument", A)) == [0.001, 0.002]


@pytest.mark.slow
def test_a_series_warms_up_a_replay_and_a_live_book_and_is_audited(tmp_path: Path) -> None:
    text = "date,x\n2020-01-01,3\n2024-03-10,6\n2024-03-12,9\n"
    path = prepared(tmp_path, text, 'x=sma(3, of=series("x"))')
    assert shown(path, "--from", "2024-03-10") == [3, 4, 5]
    audit = "audit", tmp_path / "run", "--code", tmp_path / "rule.py"
    assert quorum(*audit).code == 0
    scene = Scene(build_book(read_settings(path), path))
    scene.send(*histories(tmp_path / "archive", scene.desk.book, 1_710_300_000 * NS_PER_S, "me"))
    assert scene.host.strategy
    assert scene.host.strategy.inputs.published.value("x", scene.desk.instrument_list[0]) == 9
    prepared(tmp_path, text.replace(",3", ",4"), 'x=sma(3, of=series("x"))')
    assert quorum(*audit).code != 0


@pytest.mark.parametrize(
    ("parameters", "refusal"),
    [
        ('x=series("y", default=0)', "no series 'y' for these instruments, only x"),
        ('x=sma(2, of=series("x"))', f"no series 'x' for {B}"),
        ('x=series("x").of("A")', ""),
        ('x=across(series("x"))', ""),
        ('x=series("x", default=0)', ""),
    ],
)
def test_a_series_without_data_is_refused(tmp_path: Path, parameters: str, refusal: str) -> None:
    book = prepared(tmp_path, "date,symbol,x\n2024-03-05,A,1\n", parameters, ids=(A, B))
    result = quorum("replay", book, "--out", tmp_path / "run", "--no-report")
    assert bool(result.code) == bool(refusal)
    assert refusal in result.err


def test_a_model_gets_the_same_values_in_training_and_live(tmp_path: Path) -> None:
    path = prepared(tmp_path, "date,x\n2024-03-10,1\n2024-03-11,0\n", "")
    model = '@columns(frame="numpy")\ndef wanted(bar, fitted, x=series("x")):\n    return x\n'
    (tmp_path / "rule.py").write_text(HEAD.replace("rule", "columns") + model)
    assert api.features(path).column("x").to_pylist() == shown(path) == [1, 0]
    book = build_book(read_settings(path), path)
    source = open_archive(tmp_path / "archive", book)
    number = next(source.series())
    bar = next(source.frames()).event(6, book.name, 0)
    events = LiveBook(book, number.observed_at).send(number, bar)
    assert [each.position for each in all_of(PositionWanted, events)] == [1]


@pytest.mark.slow
def test_a_live_book_keeps_a_value_through_a_restart(tmp_path: Path) -> None:
    with running(make_book(models=0, strategy={"rule": library()["follow_signal"]}, features={"bar_s": 1})) as rig:
        rig.trade(4, 1000.0)
        assert any("no value of the series signal" in each.text for each in rig.events(AlertRaised))
        for key, value in ((MARKET, 1.0), (BTC, 0.0)):
            rig.send(SeriesPublished(**rig.stamp(), key=key, name="signal", reading=value))
            rig.send(FundingSettled(**rig.stamp(), key=BTC, rate=0.001))
            rig.settle()
            rig.restart()
            rig.trade(4, 1000.0)
        assert [each.position for each in rig.events(PositionWanted)] == [0, 1, 0]
        rig.audit(tmp_path / "run")
