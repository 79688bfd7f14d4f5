"""The table of costs in the manual is the one that the prices give."""

from pathlib import Path

from deploy.costs import table


def test_the_manual_shows_the_current_table() -> None:
    page = (Path(__file__).parents[2] / "docs" / "kafka.md").read_text("utf-8")
    assert table() in page, "paste the output of `python -m deploy.costs`"
