"""All that differs from a real `quorum live`, besides the machine."""

import asyncio
import io
import math
import sqlite3
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import ExitStack, asynccontextmanager, contextmanager, nullcontext
from email.utils import formatdate
from functools import partial, partialmethod
from pkgutil import resolve_name
from typing import Any, Self
from unittest.mock import MagicMock, patch
from urllib.parse import urlsplit

import msgspec
from yarl import URL

from quorum.schemas.base import NS_PER_HOUR
from quorum.testkit.venue.server import HttpRequest, HttpResponse
from tests.support.months.machine import Machine

Answer = Callable[[HttpRequest], HttpResponse]


class _Reply:
    """A response, as much of it as our code and ccxt read from `requests`."""

    reason = ""
    is_redirect = False

    def __init__(self, response: HttpResponse) -> None:
        self.status = self.status_code = response.status
        self.ok = response.status < 400
        self.content = response.body if isinstance(response.body, bytes) else msgspec.json.encode(response.body)
        self.text = self.content.decode()
        kind = "xml" if self.content is response.body else "json"
        self.headers = {"Content-Type": f"application/{kind}", "Date": formatdate(usegmt=True)}
        if response.retry_after_s:
            self.headers["Retry-After"] = str(math.ceil(response.retry_after_s))

    def raise_for_status(self) -> None:
        if not self.ok:
            raise resolve_name("requests:HTTPError")(self.status)


class _AsyncReply:
    """The same for `aiohttp`."""

    def __init__(self, reply: _Reply, url: str) -> None:
        self._reply = reply
        self.url = URL(url)
        self.content = self
        self.status = reply.status
        self.reason = reply.reason
        self.headers = reply.headers

    async def text(self, **_: object) -> str:
        return self._reply.text

    async def iter_chunked(self, _size: int) -> AsyncIterator[bytes]:
        yield self._reply.content


class _Session:
    """An `aiohttp.ClientSession`."""

    def __init__(self, send: Callable[..., _Reply], latency_s: Callable[[], int], **_: object) -> None:
        self._send = send
        self._latency_s = latency_s
        self.headers = dict[str, str]()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    @asynccontextmanager
    async def request(self, method: str, url: object, **more: object) -> AsyncIterator[_AsyncReply]:
        await asyncio.sleep(self._latency_s())
        yield _AsyncReply(self._send(method, str(url), **more), str(url))

    def detach(self) -> None:
        pass

    get = partialmethod(request, "GET")
    close = __aexit__


def _network(machine: Machine, answer: Answer, latency_s: Callable[[], int]) -> dict[str, object]:
    """HTTP is a function call. There are no WebSockets, so prices and fills are polled."""

    def send(method: str, url: str, data: bytes = b"", headers: Mapping[str, str] | None = None, **_: object) -> _Reply:
        machine.require_alive()
        address = urlsplit(url)
        named = {name.lower(): value for name, value in (headers or {}).items()}
        response = answer(HttpRequest(method, address.path, address.query, named, (data or b"").decode()))
        machine.require_alive()
        return _Reply(response)

    def open_url(_opener: object, request: Any, **_: object) -> io.BytesIO:
        return io.BytesIO(send(request.get_method(), request.full_url, request.data).content)

    async def at_once(*_: object) -> None:
        pass

    return {
        "requests.Session.request": staticmethod(send),
        "aiohttp.ClientSession": partial(_Session, send, latency_s),
        "urllib.request.OpenerDirector.open": open_url,
        "ssl.SSLContext.load_verify_locations": lambda *_: None,
        "ssl.SSLContext.load_default_certs": lambda *_: None,
        "ccxt.async_support.base.throttler.Throttler.__call__": at_once,
        "quorum.connectors.venues.ccxt_venue.follow": at_once,
    }


def _wrappers(machine: Machine) -> dict[str, Callable[..., object]]:
    """Each gets the real method first. Two keep a skipped stretch from looking like an outage."""

    def backlog(real: Any, entries: Any, event: object, book: str, now: int) -> object:
        entries._backlog_until[book] = max(entries._backlog_until.get(book, 0), machine.skipped_to)
        return real(entries, event, book, now)

    def silence(real: Any, host: Any) -> object:
        host._sink.last_received_at = max(host._sink.last_received_at, machine.skipped_to)
        return real(host)

    def append(real: Any, *arguments: object, **named: object) -> object:
        machine.require_alive()
        return real(*arguments, **named)

    def connect(real: Any, database: object) -> sqlite3.Connection:
        connection: sqlite3.Connection = real(database)
        connection.execute("PRAGMA synchronous = OFF")
        return connection

    return {
        "quorum.streams.workers.sequencer.numbering.JournalNumbering._begins_backlog": backlog,
        "quorum.streams.workers.feeds.feed_runner.FeedRunner._why_silent": silence,
        "quorum.streams.transports.embedded.store.SqliteStore.append": append,
        "quorum.streams.transports.embedded.database.Database._connect": connect,
    }


def _method(wrapper: Callable[..., object], real: object) -> Callable[..., object]:
    return lambda *arguments, **named: wrapper(real, *arguments, **named)


@contextmanager
def connected(
    machine: Machine, answer: Answer, latency_s: Callable[[], int], stopping: Callable[[], threading.Event]
) -> Iterator[None]:
    """Put `quorum live` on a machine, whose requests go to `answer`. `stopping` returns the event of a signal."""

    def crash(_part: str) -> None:
        raise  # noqa: PLE0704 - the process would restart the part, and hide the fault

    def end_process(reason: str) -> None:
        raise RuntimeError(reason)

    stand_ins = {
        "quorum.streams.supervisor.shutdown.stop_on_signal": lambda: nullcontext(stopping()),
        "quorum.streams.supervisor.restart_loop.note_crash": crash,
        "quorum.streams.workers.executor.live_executor.end_process": end_process,
        "quorum.streams.supervisor.monitoring.logs.configure": lambda *_, **__: None,
        "quorum.streams.workers.strategy.worker.Strategies._move_to_process_if_user_code": lambda *_: "",
        "quorum.strategies.isolation.has_own_code": lambda _: False,
        "quorum.cli.live.optional_parts.add_page": lambda *_: lambda: None,
        "quorum.cli.live.paper_dashboard.Terminal": MagicMock(),
        "quorum.streams.transports.embedded.host.SNAPSHOT_EVERY_NS": 12 * NS_PER_HOUR,
        "quorum.streams.workers.strategy.worker.SAVE_EVERY_NS": 12 * NS_PER_HOUR,
        "quorum.streams.transports.embedded.archiver.LOOK_S": 86_400,
        **_network(machine, answer, latency_s),
        **{name: _method(wrapper, resolve_name(name)) for name, wrapper in _wrappers(machine).items()},
    }
    with ExitStack() as patches:
        for name, stand_in in stand_ins.items():
            patches.enter_context(patch(name, stand_in))
        with machine.installed():
            yield
