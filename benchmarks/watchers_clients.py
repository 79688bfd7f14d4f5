"""The watchers of a live book: WebSocket clients, pages in Chromium, and scripts that make a page's requests."""

from __future__ import annotations

import asyncio
import json
import shutil
import time
from dataclasses import dataclass, field
from urllib.parse import parse_qs, unquote, urlsplit

from aiohttp import ClientSession, ClientTimeout
from playwright.async_api import async_playwright

from benchmarks.live import PATIENCE_S

# As in api/web/main.js, lib/stream.js and pages/book-chart.js.
CHECK_EVERY_S, MIN_PAUSE_S, CHART_MAX_AGE_S = 3.0, 0.1, 2.0
PRICES_EVERY_NS = 500_000_000
_REPORT_FRAMES = """() => new MutationObserver(() => {
  const seq = document.querySelector(".slider")?.moment.state.seq ?? 0;
  requestAnimationFrame(() => setTimeout(() => reportShown(Date.now(), seq)));
}).observe(document.querySelector("main"), {subtree: true, childList: true, characterData: true})"""


@dataclass
class Watcher:
    """What one client saw."""

    shown: list[tuple[int, int]] = field(default_factory=list)
    """The time in ns and the journal position of each update."""
    requests: set[str] = field(default_factory=set)
    """Paths, each with the names of its parameters."""

    def requested(self, url: str) -> None:
        """Note a request."""
        parts = urlsplit(url)
        self.requests.add(f"{unquote(parts.path)}?{'&'.join(sorted(parse_qs(parts.query)))}")


def session(url: str, token: str) -> ClientSession:
    """Return a client that fails on any error status."""
    headers = {"authorization": f"Bearer {token}"}
    return ClientSession(url, headers=headers, raise_for_status=True, timeout=ClientTimeout())


async def listen(watcher: Watcher, client: ClientSession, symbol: str) -> None:
    """Receive the predictions for a symbol until canceled."""
    async with client, client.ws_connect(f"/ws/predictions/{symbol}") as socket:
        while True:
            analysis = await socket.receive_json()
            watcher.shown.append((time.time_ns(), analysis["seq"]))


async def browse(watcher: Watcher, link: str, book: str) -> None:
    """Show a book in its own Chromium until canceled. An update counts once its frame is rendered."""
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=shutil.which("chromium"), args=["--disable-gpu"])
        page = await browser.new_page()
        page.set_default_timeout(1_000 * PATIENCE_S)
        await page.goto(link, wait_until="commit")
        await page.wait_for_selector("main h1:has-text('Books')")
        await page.goto(f"{link.partition('/login')[0]}/#/book?book={book}")
        await page.wait_for_selector(".slider")
        page.on("request", lambda request: watcher.requested(request.url))
        await page.expose_function("reportShown", lambda ms, seq: watcher.shown.append((int(ms) * 10**6, seq)))
        await page.evaluate(_REPORT_FRAMES)
        await asyncio.Future()


class ScriptedPage:
    """Makes the requests of a book's page at the page's pace, with its own event stream, but draws nothing."""

    def __init__(self, watcher: Watcher, client: ClientSession, book: str) -> None:
        self._watcher, self._client, self._book = watcher, client, f"/books/{book}"
        self._changed = asyncio.Event()
        self._charted_s = 0.0

    async def run(self) -> None:
        """Follow the book until canceled."""
        async with self._client, asyncio.TaskGroup() as tasks:
            tasks.create_task(self._read_stream())
            tasks.create_task(self._check())
            while await self._changed.wait():
                self._changed.clear()
                began = time.monotonic()
                await self._draw()
                await asyncio.sleep(min(CHECK_EVERY_S, MIN_PAUSE_S + 2 * (time.monotonic() - began)))

    async def _read_stream(self) -> None:
        async with self._client.get("/api/v1/stream") as stream:
            known = None
            async for line in stream.content:
                if line.startswith(b"data:"):
                    (head,) = json.loads(line[5:])["books"]
                    before, known = known, (head["revision"], head["now"] // PRICES_EVERY_NS)
                    if known != before:
                        self._changed.set()

    async def _check(self) -> None:
        while True:
            await asyncio.gather(self._get("/books"), asyncio.sleep(CHECK_EVERY_S))
            self._changed.set()

    async def _draw(self) -> None:
        seq = json.loads(await self._get(f"{self._book}/state"))["state"]["seq"]
        await asyncio.gather(
            self._get(f"{self._book}/why-not", seq=seq),
            self._get(f"{self._book}/events", until=seq, group="decisions", limit=12),
            self._chart(),
        )
        self._watcher.shown.append((time.time_ns(), seq))

    async def _chart(self) -> None:
        if time.monotonic() - self._charted_s >= CHART_MAX_AGE_S:
            await self._get(f"{self._book}/chart", candles=370)
            self._charted_s = time.monotonic()

    async def _get(self, path: str, **query: str | int) -> bytes:
        async with self._client.get(f"/api/v1{path}", params=query) as response:
            self._watcher.requested(str(response.url))
            return await response.read()
