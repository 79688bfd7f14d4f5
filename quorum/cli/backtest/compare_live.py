"""`quorum compare LIVE_RUN`: splits the difference between a live session and its backtest by cause."""

from pathlib import Path

from quorum.cli.printing import print_json, say
from quorum.connectors.store.protocol import place_of
from quorum.display.console import counted_progress
from quorum.display.formats import moment
from quorum.research.gap.chain import Gap, split_gap
from quorum.research.gap.page import headline, remarks, rows, write_gap
from quorum.user_code.consent import admitted


def compare_with_backtest(run: Path, archive: str | None, code: list[Path], html: Path | None, as_json: bool) -> None:
    """Print why a live book made more or less than its backtest, and write that to the page `html` if given."""
    files = admitted(code)
    with counted_progress("replays") as on_progress:
        found = split_gap(run, place_of(archive) if archive else None, files, on_progress)
    if as_json:
        print_json(found)
    else:
        _print(found)
    if html:
        write_gap(found, html)


def _print(found: Gap) -> None:

    lines = [f"{found.book}, {moment(found.start)} to {moment(found.end)} UTC", headline(found), ""]
    for row in rows(found):
        if row.orders is None:
            lines.append(f"{row.label:<12}{row.text:>14}")
        elif row.orders:
            first = moment(row.orders[0].at)
            lines.append(f"  {row.label:<34}{row.text:>12}   changed orders: {len(row.orders):,}, from {first}")
    say(*lines, "", *remarks(found))
