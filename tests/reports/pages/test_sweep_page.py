"""A sweep's page has a table and a chart, and marks runs that stopped early."""

from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

from quorum.books.combinations import settings_of
from quorum.reports.measures.halts import Stop
from quorum.reports.measures.sweep_outcomes import SweepOutcome
from quorum.reports.pages.figures import HeatMap, LineChart
from quorum.reports.pages.sweep import sweep_charts
from quorum.reports.pages.sweep_page import MAX_ROWS
from quorum.research.charts import sweep_chart
from quorum.schemas.book.parse import Scalar
from tests.support.research.sweeps import write_page

STOP = Stop(at="2024-04-03T00:00:00.000Z", why="the <b>drawdown</b> breaker tripped", idle_days=200.0)


def outcomes(varied: Mapping[str, Sequence[Scalar]]) -> list[SweepOutcome]:
    """Return one outcome per setting, with returns rising from -2 %; the first run stopped early."""
    return [
        SweepOutcome(
            setting=setting,
            fills=4,
            end_equity=1000.0 + n,
            metrics={"total_return_pct": n - 2.0, "max_drawdown_pct": 1.0, "sharpe": None},
            stopped=None if n else STOP,
        )
        for n, setting in enumerate(settings_of(varied))
    ]


@pytest.mark.parametrize(
    ("varied", "kinds"),
    [
        ({"a.b": [1, 2]}, [LineChart]),
        ({"a.b": [1, 2], "c": ["x", "y"]}, [HeatMap]),
        ({"a.b": [1, 2, 3], "c": ["x", "y"], "d": [True, False]}, [HeatMap] * 2),
        ({name: [1, 2, 3] for name in "abcde"}, [LineChart] * 5),
    ],
)
def test_the_page_has_a_table_and_a_chart(varied: dict[str, list[Scalar]], kinds: list[type], tmp_path: Path) -> None:
    found = outcomes(varied)
    assert list(map(type, sweep_charts(found))) == kinds
    write_page(found, tmp_path / "sweep.html")
    page = (tmp_path / "sweep.html").read_text(encoding="utf-8")
    assert page.count('<td data-v="to the end">') == len(found) - 1
    assert "the &lt;b&gt;drawdown&lt;/b&gt; breaker tripped" in page
    assert "\N{MULTIPLICATION SIGN} until 2024-04-02" in page, "midnight belongs to the day that it ends"
    assert "1 of which did not trade to the end" in page


def test_a_notebooks_heatmap_has_a_panel_per_other_setting_centered_on_zero() -> None:
    drawn = sweep_chart(outcomes({"a": [1, 2, 3], "b": [1, 2], "c": ["x", "y"]})).to_dict()
    assert [trace["z"] for trace in drawn["data"]] == [[[-2, 2, 6], [-1, 3, 7]], [[0, 4, 8], [1, 5, 9]]]
    assert [title["text"] for title in drawn["layout"]["annotations"]] == ["b 1", "b 2"]
    assert drawn["data"][0]["text"][0] == ["-2.00\N{MULTIPLICATION SIGN}", "+2.00", "+6.00"]
    assert drawn["layout"]["coloraxis"]["cmid"] == 0


def test_a_long_table_is_truncated_with_a_note(tmp_path: Path) -> None:
    write_page(outcomes({"a": range(MAX_ROWS + 5)}), tmp_path / "sweep.html")
    page = (tmp_path / "sweep.html").read_text(encoding="utf-8")
    assert f"The first {MAX_ROWS} are listed; sweep.csv has all." in page
    assert "2024-04-02" not in page, "the run that stopped is last"
