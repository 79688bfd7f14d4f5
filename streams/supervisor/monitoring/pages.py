"""The worker's health pages: `/metrics` for Prometheus, `/healthz` and `/readyz` for a supervisor.

The server has a separate thread and event loop, so it answers even if a service hangs. It is read-only, shows no
settings or secrets, and by default listens only on this machine. It answers only requests that address it by IP
address or by a known name.
"""

import asyncio
import os
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import AsyncExitStack, ExitStack, contextmanager
from functools import partial
from http import HTTPStatus
from ipaddress import ip_address
from logging import getLogger
from urllib.parse import urlsplit

import msgspec
from aiohttp import web
from prometheus_client import CONTENT_TYPE_LATEST, generate_latest

from quorum.connectors.bounded_http_server import Page, serving
from quorum.schemas.errors import QuorumError
from quorum.streams.supervisor.monitoring import metrics
from quorum.streams.supervisor.monitoring.health import Health

LOCAL = "127.0.0.1"
NAMES_ENV = "QUORUM_HEALTH_NAMES"
"""Environment variable with additional host names for the pages, separated by commas."""
START_S = 10.0
_UNKNOWN_HOST = f"unknown host name: use this server's IP address, or add the name to {NAMES_ENV}\n"
log = getLogger("quorum.health")


@contextmanager
def serve(health: Health, port: int, host: str = LOCAL) -> Iterator[None]:
    """Serve the pages on `host`:`port` until the block ends; port 0 serves nothing.

    Raises QuorumError if the port is taken.
    """
    if port == 0:
        yield
        return

    extra_names = os.environ.get(NAMES_ENV, "").lower().replace(" ", "").split(",")
    allowed_names = {"localhost", host.lower(), *extra_names} - {""}

    async def page(build_response: Callable[[], web.Response], request: web.BaseRequest) -> web.Response:
        """Answer a request with `build_response`, unless its `Host` header is not allowed."""
        if not is_allowed_host(request.headers.get("Host", ""), allowed_names):
            return web.Response(status=HTTPStatus.MISDIRECTED_REQUEST, text=_UNKNOWN_HOST)
        return build_response()

    pages = {
        "/metrics": partial(page, _metrics_response),
        "/healthz": partial(page, lambda: _health_response(*health.healthz())),
        "/readyz": partial(page, lambda: _health_response(*health.readyz())),
    }
    with ExitStack() as stack:
        try:
            stack.enter_context(_serving_thread(host, port, pages))
        except OSError as error:
            raise QuorumError(
                f"health pages cannot be served on {host}:{port}: {error.strerror}; choose another port"
            ) from None
        log.info("serving health pages", extra={"host": host, "port": port})
        yield


@contextmanager
def _serving_thread(host: str, port: int, pages: Mapping[str, Page]) -> Iterator[None]:
    """Serve pages from a separate thread and event loop until the block ends. Raises OSError if the port is taken."""
    loop = asyncio.new_event_loop()
    open_server = AsyncExitStack()
    thread = threading.Thread(target=loop.run_forever, name="health", daemon=True)
    thread.start()
    try:
        server = serving(host, port, ("GET", "HEAD"), pages, getLogger("aiohttp.health").warning)
        asyncio.run_coroutine_threadsafe(open_server.enter_async_context(server), loop).result(START_S)
        yield
    finally:
        asyncio.run_coroutine_threadsafe(open_server.aclose(), loop).result(START_S)
        loop.call_soon_threadsafe(loop.stop)
        thread.join(START_S)
        loop.close()


def is_allowed_host(host: str, names: Collection[str]) -> bool:
    """Return whether a `Host` header is an IP address, one of `names`, or empty, which no browser sends.

    A browser sends the name that it was given. Without this check, a foreign page whose name resolves to this machine
    (DNS rebinding) could read our pages. Probes of Kubernetes and Prometheus' pod discovery use IP addresses.
    """
    try:
        name = urlsplit(f"//{host}").hostname or ""
    except ValueError:
        return False
    try:
        ip_address(name)
    except ValueError:
        return not host or name in names
    return True


def _metrics_response() -> web.Response:
    """Build the page with the metrics of this process and its children, in Prometheus' text format."""
    return web.Response(body=generate_latest(metrics.AllProcesses()), headers={"Content-Type": CONTENT_TYPE_LATEST})


def _health_response(is_good: bool, page: dict[str, object]) -> web.Response:  # noqa: FBT001 - private
    """Build a JSON health page. Probes read only its status, which is 200 if all is well and otherwise 503."""
    return web.Response(body=msgspec.json.encode(page), status=200 if is_good else 503, content_type="application/json")
