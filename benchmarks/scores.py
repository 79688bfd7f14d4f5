"""Time the prediction routes on a finished run: `python -m benchmarks.scores RUN`."""

from __future__ import annotations

import argparse
import asyncio
import statistics
import time
from pathlib import Path
from tempfile import TemporaryDirectory

import httpx2

from quorum.api.app import create_app
from quorum.api.security.access import Access
from quorum.api.security.credentials import READ_ONLY, Credentials
from quorum.api.sources import Sources

REQUESTS = 21


async def measure(run: Path, credentials: Credentials) -> None:
    """Print the CPU time of each route's first request, and the median of the later ones."""
    sources = Sources([run])
    book = sources.all()[0].id
    timeline = await sources.open(book)
    symbol = timeline.book.instruments[0].id
    print(f"{len(timeline.events):,} events; CPU ms of the first request, and median of the later ones")
    async with httpx2.AsyncClient(
        transport=httpx2.ASGITransport(create_app(sources, Access(credentials))),
        base_url="http://localhost/api/v1",
        headers={"authorization": f"Bearer {credentials.issue('token', 'bench', READ_ONLY, 3_600)}"},
    ) as client:
        for path in (
            f"/books/{book}/models",
            f"/books/{book}/models.csv",
            f"/predictions/accuracy/{symbol}?timeframe=1h",
            f"/predictions/history/{symbol}",
        ):
            spent_ms = []
            for _ in range(REQUESTS):
                began = time.process_time()
                (await client.get(path)).raise_for_status()
                spent_ms.append(1_000 * (time.process_time() - began))
            print(f"{spent_ms[0]:8.1f} {statistics.median(spent_ms[1:]):8.1f}  {path}")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("run", type=Path)
    with TemporaryDirectory() as tokens:
        asyncio.run(measure(parser.parse_args().run, Credentials(Path(tokens))))
