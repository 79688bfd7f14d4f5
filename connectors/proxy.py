"""Decides which proxy a connection takes, from HTTPS_PROXY, HTTP_PROXY, ALL_PROXY and NO_PROXY in either case.

The clients' own `trust_env` will not do: aiohttp's ignores HTTPS_PROXY for WebSockets, and both it and that of requests
add logins from ~/.netrc. This machine is always reached directly, because only there may a key travel without TLS.
"""

import re
from base64 import b64encode
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote, unquote_to_bytes, urlsplit
from urllib.request import getproxies, proxy_bypass

from quorum.schemas.errors import ProxyError

if TYPE_CHECKING:
    from aiohttp import ClientHandlerType, ClientRequest, ClientResponse

_PROXY = re.compile(r"(?i:http://)?(?:(?P<login>[^/?#\s]*)@)?(?P<address>(?:[\w.-]+|\[[\w:.]+\])(?::\d{1,5})?)/?")


@dataclass(frozen=True)
class Proxy:
    """An HTTP proxy at `HOST:PORT`. Its `login` is `USER:PASSWORD` with percent escapes, or empty."""

    address: str
    login: str = field(repr=False)

    @property
    def headers(self) -> dict[str, str]:
        """The headers that log in to it."""
        token = b64encode(unquote_to_bytes(self.login)).decode()
        return {"Proxy-Authorization": f"Basic {token}"} if token else {}

    @property
    def url(self) -> str:
        """Its URL, which includes the password."""
        return f"http://{self.login}@{self.address}" if self.login else f"http://{self.address}"


def proxy_for(url: str) -> Proxy | None:
    """Return the proxy for an HTTP or WebSocket address, if it has one. Raises ProxyError if that is not valid."""
    parts = urlsplit(url)
    proxies = getproxies()
    kinds = "https" if parts.scheme in ("https", "wss") else "http", "all"
    kind = next((each for each in kinds if each in proxies), "")
    if not kind or _is_near(parts.hostname or "", proxies.get("no", "")) or proxy_bypass(parts.netloc):
        return None
    if not (found := _PROXY.fullmatch(proxies[kind])):
        raise ProxyError(f"{kind.upper()}_PROXY names no HTTP proxy; write http://[USER:PASSWORD@]HOST:PORT")
    address = found["address"]
    return Proxy(address if re.search(r":\d+$", address) else f"{address}:80", found["login"] or "")


def _is_near(host: str, no_proxy: str) -> bool:
    """Return whether a host is this machine, or in a network of NO_PROXY such as 10.0.0.0/8, which urllib ignores."""
    for network in ("127.0.0.0/8", "::1", *no_proxy.split(",")):
        with suppress(ValueError):  # one of them is a name
            if ip_address(host) in ip_network(network.strip(), strict=False):
                return True
    return host == "localhost"


def proxies_for(url: str) -> dict[str, str]:
    """Return the `proxies` argument for the requests library. An empty address forces a direct connection."""
    proxy = proxy_for(url)
    return {urlsplit(url).scheme: proxy.url if proxy else ""}


async def through_proxy(request: ClientRequest, send: ClientHandlerType) -> ClientResponse:
    """A middleware of aiohttp. The login goes into a header, because aiohttp's errors quote the proxy's URL."""
    if proxy := proxy_for(str(request.url)):
        request.update_proxy(request.url.build(scheme="http", authority=proxy.address), None, proxy.headers)
        if not request.is_ssl():  # there is no CONNECT to carry it
            request.headers.update(proxy.headers)
    return await send(request)


def use_proxy(exchange: Any) -> None:  # noqa: ANN401 - ccxt's classes share no useful type
    """Send the requests and WebSockets of an asynchronous ccxt exchange `through_proxy`."""
    from aiohttp import ClientSession  # noqa: PLC0415 - it is in an extra

    open_directly = exchange.open

    def open_session(*arguments: object) -> None:
        is_new = exchange.session is None
        open_directly(*arguments)
        if is_new:
            exchange.session.detach()
            exchange.session = ClientSession(connector=exchange.tcp_connector, middlewares=[through_proxy])

    exchange.open = open_session


def proxy_hint(error: BaseException) -> str:
    """Return a remark to add to a client's error if the proxy has caused it, and otherwise an empty string."""
    cause = error.__cause__ or error
    names = {type(each).__name__ for each in (error, cause) if not isinstance(each, ProxyError)}
    is_named = names & {"ProxyError", "ClientHttpProxyError", "ClientProxyConnectionError"}
    if not (is_named or str(cause).startswith("Tunnel connection failed")):  # http.client has no class for it
        return ""
    failure = "refuses its login" if re.search(r"\b407\b", str(cause)) else "has made no connection"
    return f" (the proxy of HTTPS_PROXY or HTTP_PROXY {failure})"


def proxy_passwords() -> list[str]:
    """Return the proxies' passwords with and without their escapes, to keep them out of logs."""
    logins = (url.split("://", 1)[-1].rpartition("@")[0] for url in getproxies().values())
    return [form for login in logins if (word := login.partition(":")[2]) for form in (word, unquote(word))]
