"""`quorum venue list` and `quorum venue certify`: what is known about each venue, and how to learn more."""

import time
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, cast

import typer

from quorum.cli.options import Overrides
from quorum.cli.printing import fail, print_columns, say
from quorum.cli.venue.options import BookFile, Url, VenueName, chosen

if TYPE_CHECKING:
    from quorum.connectors.venues.protocol import Venue


def list_venues() -> None:
    """List the venues, and how each was verified.

    The list also says how each venue handles stops. A stop that rests at the venue works even while Quorum is down. A
    watched stop is triggered by Quorum, and works only while the executor runs.

    Example: quorum venue list
    """
    from quorum.connectors.venues.adapter_choice import ADAPTERS

    rows = [("venue", "markets", "stops", "testnet", "evidence from outside")]
    for (kind, exchange), each in ADAPTERS.items():
        name = exchange or kind.replace("ccxt", "other ccxt")
        rows.append((name, each.markets, each.stops, each.testnet or "none", each.evidence or "UNVERIFIED"))
    print_columns(rows)
    say(
        "",
        "No adapter has ever met its real venue or testnet. Run `quorum venue certify`, and see docs/venues.md.",
    )


def certify(
    path: BookFile,
    venue: VenueName = "",
    url: Url = "",
    out: Annotated[Path, typer.Option(help="New file for the recording.", metavar="FILE")] = Path("certify.jsonl.gz"),
    overrides: Overrides = None,
) -> None:
    """Test real order handling at a venue's testnet, before you trade real money.

    The command works through the checklist of docs/venues.md#the-first-live-day-test-with-10-usd. It trades
    orders of the minimum size in the book's first instrument for up to ten minutes, and records the venue's responses
    without secrets. The account must have `testnet: true`. No Kafka is needed. The exit code is 1 if a step fails.

    Example: quorum venue certify demo.yaml
    """
    import gzip

    from msgspec import json, structs

    from quorum.books.files import inspect_book
    from quorum.connectors.venues.adapter_choice import instruments_at, open_venue
    from quorum.connectors.venues.credentials import credentials_of
    from quorum.files.overwriting import check_new_file
    from quorum.streams.workers.executor.live_executor import require_safe
    from quorum.testkit.certify import Checklist, Recorded

    book = inspect_book(path, overrides)
    name = chosen(book, venue)
    verdicts = set()
    account = book.accounts[name]
    first = tuple(instruments_at(book, name)[:1])
    if not account.testnet:
        fail(f"accounts.{name} is a real account; set `testnet: true` there, and use the testnet's keys")
    check_new_file(out)
    opened = open_venue(structs.replace(book, instruments=first), name, credentials_of(account), url, time.time_ns)
    with closing(opened), gzip.open(out, "xb") as file:
        file.write(json.encode({"exchange": account.exchange, "instruments": first}))
        recorded = cast("Venue", Recorded(opened, time.time_ns, lambda line: file.write(b"\n" + json.encode(line))))
        require_safe(recorded, cannot_withdraw=True)
        for subject, verdict, text in Checklist(account, recorded, time.time_ns, time.sleep).run():
            say(f"{verdict:8}{subject}{text and ': '}{text}")
            verdicts.add(verdict)
    say(f"The recording is in {out}. Funding, partial fills and liquidations were not tried.")
    if "failed" in verdicts:
        fail()
