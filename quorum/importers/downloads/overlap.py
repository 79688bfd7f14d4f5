"""Downloads the newest stored bars again and compares them, to catch a change of units, prices or hours
at the source.
"""

from itertools import groupby
from math import isclose
from typing import Any

from quorum.archive.reader.files import read_series
from quorum.archive.reader.locate import ArchiveRoot, folder_files
from quorum.archive.yearly_files import SHARED
from quorum.connectors.external_data import utc
from quorum.connectors.store.protocol import Store
from quorum.importers.downloads.exchange_history import ExchangeMarket, ExchangeRefusedError
from quorum.importers.downloads.progress import FOLDER, BackfillRequest
from quorum.importers.files.import_checks import SAME_PRICE
from quorum.schemas.base import NS_PER_MS
from quorum.schemas.errors import ArchiveError

COMPARED_BARS = 50
SAME_VOLUME = 1 / 3
"""Relative difference up to which two volumes have one unit. Late trades change less, a contract's size more."""


async def check_overlap(venue: ExchangeMarket, store: Store, request: BackfillRequest) -> str:
    """Download the newest stored bars again, and raise ArchiveError if most of them now differ.

    That catches a change of units, prices or hours at the exchange; a mere revision changes few bars, or changes them
    little. Return why the stored bars could not be compared, or an empty string. A temporary failure raises VenueError.
    """
    if not (stored := _newest(store, request)):
        return ""
    step = request.interval_ns
    last = max(stored)
    span = max(min(stored), last - COMPARED_BARS * step), last + step, step
    try:
        candles = await venue.candles(request.timeframe, *(each // NS_PER_MS for each in span))
    except ExchangeRefusedError as error:  # see `ExchangeMarket.first_candle`
        return str(error)
    now = {candle[0] * NS_PER_MS: candle for candle in candles}
    how = ""
    if now and {at % step for at in now}.isdisjoint(at % step for at in stored):
        how = f"that opens at {utc(last)}, but {venue.name} at {utc(max(now))}"
    for name, place, within in (("volume", 5, SAME_VOLUME), ("close", 4, SAME_PRICE)):
        both = [at for at in now if at in stored and stored[at][name] and now[at][place]]
        differing = [at for at in both if not isclose(stored[at][name], now[at][place], rel_tol=within)]
        if len(differing) > max(1, len(both) / 2):
            at = differing[0]
            how = f"with a {name} of {stored[at][name]:g} at {utc(at)}, but {venue.name} has {now[at][place]:g}"
    if how:
        raise ArchiveError(
            f"{store.where} has a bar of {request.instrument} {how}, and most that were compared differ too; nothing"
            " was written, so download the whole period with another --into or --instrument"
        )
    common = len(now.keys() & stored.keys())
    return "" if common > 1 else f"{venue.name} has {common} of the newest, and a comparison takes 2"


def _newest(store: Store, request: BackfillRequest) -> dict[int, dict[str, Any]]:
    """Return the newest bars of this download, or else of an import, by their opening time."""
    others = {each.key for each in store.list(f"{FOLDER}/") if request.digest not in each.key}
    stored = folder_files(ArchiveRoot.of_store(store), "bars")
    files = [file for file in stored if f"{FOLDER}/bars-{file.source}.json" not in others]
    files.sort(key=lambda file: (file.source == request.digest, file.source, file.name), reverse=True)
    found: dict[int, dict[str, Any]] = {}
    for source, newest_first in groupby(files, lambda file: file.source):
        for file in newest_first:
            for series, rows in read_series(file, ["number", "close", "volume"], request.instrument):
                if series.interval_ns == request.interval_ns:
                    found |= {row["number"]: row for row in rows[-COMPARED_BARS:].to_pylist()}
            if len(found) >= COMPARED_BARS or not (found or source == SHARED):
                break
        if found:
            break
    return found
