"""Progress of a backfill: a small file in the archive's folder `_backfill` that lists the completed spans."""

import msgspec

from quorum.archive.layout import source_digest
from quorum.connectors.external_data import utc
from quorum.connectors.store.protocol import Store
from quorum.connectors.store.ranges import merged
from quorum.display.formats import parse_iso
from quorum.schemas.errors import ArchiveError

FOLDER = "_backfill"
Span = tuple[int, int]
"""A time from its start to before its end, in ns."""


class BackfillRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Data requested by a backfill."""

    exchange: str
    """ccxt's id of the exchange, or another source such as `edgar`."""
    symbol: str
    """ccxt's symbol: `BTC/USDT`, `BTC/USDT:USDT`."""
    kind: str
    """`bars`, `trades`, `funding`, `news` or `series`."""
    timeframe: str = ""
    """Length of bars, such as `1m`."""
    interval_ns: int = 0
    instrument: str
    """Key of the rows."""
    since_ns: int
    """Start of the requested time, compared with `observed_at`: for a bar, its close."""
    until_ns: int

    @property
    def source(self) -> str:
        """The name that identifies this download in the archive. It does not depend on the requested time span."""
        return f"backfill|{self.exchange}|{self.symbol}|{self.kind}|{self.timeframe}|{self.instrument}"

    @property
    def digest(self) -> str:
        """The short hash of `source` that appears in the names of this download's files."""
        return source_digest(self.source)


class DownloadState(msgspec.Struct, kw_only=True):
    """The saved progress of a download. `whole` lists the completed time spans, as ISO 8601 in UTC."""

    source: str
    exchange: str
    symbol: str
    instrument: str
    timeframe: str
    whole: list[tuple[str, str]] = []


class CompletedSpans:
    """The time spans that a download has finished. They are saved in the archive, so that it can resume."""

    def __init__(self, store: Store, request: BackfillRequest) -> None:
        """Read the state of an earlier backfill. Raises ArchiveError if the file is invalid."""
        self._store = store
        self._request = request
        self._key = f"{FOLDER}/{request.kind}-{request.digest}.json"
        data = store.get(self._key)
        try:
            state = msgspec.json.decode(data, type=DownloadState) if data else None
            self.spans: list[Span] = merged([(parse_iso(lo), parse_iso(hi)) for lo, hi in state.whole]) if state else []
        except (msgspec.MsgspecError, ValueError) as error:
            where = f"{store.where}/{self._key}"
            raise ArchiveError(
                f"{where}: is not a backfill state ({error}); delete it to fetch everything again"
            ) from None

    def add(self, span: Span) -> None:
        """Record that all rows of a span are in the archive."""
        self.spans = merged([*self.spans, span])
        about = {name: getattr(self._request, name) for name in DownloadState.__struct_fields__ if name != "whole"}
        state = DownloadState(**about, whole=[(utc(lo), utc(hi)) for lo, hi in self.spans])
        self._store.put(self._key, msgspec.json.format(msgspec.json.encode(state), indent=2) + b"\n")
