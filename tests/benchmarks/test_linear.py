"""The scaling benchmark: the data that it counts as read, its tables and its plot."""

from __future__ import annotations

from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from benchmarks import linear
from benchmarks.linear import BOOK, Cost, Line, Month, drawn
from benchmarks.quorum_ema import INSTRUMENT
from quorum.connectors.archive.folders import write
from quorum.replay.synthetic.walk import START_NS, bars_table, walk
from quorum.schemas.base import NS_PER_DAY
from quorum.storage.archive.sources import open_archive


def test_counts_only_the_files_of_the_requested_time_range(tmp_path: Path) -> None:
    for block in walk(5 * linear.DAY_BARS, linear.SEED):
        write(tmp_path, "bars", bars_table(block, INSTRUMENT), "walk")
    end_ns = START_NS + 2 * NS_PER_DAY
    asked = open_archive(tmp_path, BOOK, end_ns=end_ns)
    assert linear._groups(open_archive(tmp_path, BOOK), None) == 6  # a day's last bar closes on the next day
    assert linear._groups(asked, end_ns) == len(asked.files) == 2
    assert sum(len(frame) for frame in asked.frames()) == 2 * linear.DAY_BARS - 1


def test_replays_as_many_trades_as_asked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def count(_task: object, archive: Path, _warm: Path, end_ns: int) -> Cost:
        return Cost(sum(len(frame) for frame in open_archive(archive, BOOK, end_ns=end_ns).frames()), 0, 0, 0, 0)

    monkeypatch.setattr(linear, "_alone", count)
    sizes = [1_000, 200_000, 210_000]
    assert [cost.events for cost in linear.costs(sizes, tmp_path, tmp_path)] == pytest.approx(sizes, abs=20)


@pytest.mark.nightly
def test_the_plot_positions_and_labels_its_points() -> None:
    plot = ET.fromstring(drawn([Line("Cost", [(1e5, 0.1), (1e6, 1.0)], [("few", "a tenth"), ("many", "one")])]))
    texts = [element.text for element in plot.iter("{http://www.w3.org/2000/svg}text")]
    assert texts == ["Cost", "few", "a tenth", "many", "one"]
    (first, second) = plot.iter("{http://www.w3.org/2000/svg}circle")
    assert float(first.attrib["cx"]) < float(second.attrib["cx"])
    assert float(first.attrib["cy"]) > float(second.attrib["cy"])


@pytest.mark.nightly
def test_prints_tables_and_writes_plot_and_json(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cost = Cost(1_000, 0.5, 0.6, 240, 250)
    months = [Month(name, 31, 31, 31, 31, 0.02, cost) for name in (*linear.ARCHIVES, "ten years, one file")]
    monkeypatch.setattr(linear, "months", lambda *_: months)
    monkeypatch.setattr(linear, "costs", lambda sizes, *_: [cost, Cost(sizes[-1], 5.0, 6.0, 250, 260)])
    with linear.OUT.capture() as shown:
        linear.main(["--plot", str(tmp_path / "plot.svg"), "--json", str(tmp_path / "figures.json")])
    assert "10,000,000" in shown.get()
    assert "ten years, one file" in shown.get()
    assert ">500 ns<" in (tmp_path / "plot.svg").read_text()
    assert b'"figures_mb": 260' in (tmp_path / "figures.json").read_bytes()
