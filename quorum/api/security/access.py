"""The policy of one server: the names it answers to, the scopes it grants, and its limits."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from quorum.api.security.credentials import READ_ONLY, SCOPES, CredentialFolder, Scope
from quorum.schemas.errors import QuorumError

LOOPBACK = frozenset({"localhost", "127.0.0.1", "[::1]"})
HOST = re.compile(r"(?P<name>[a-z0-9._-]+|\[[0-9a-f:]+\])(?::(?P<port>[0-9]{1,5}))?")


@dataclass(frozen=True)
class RequestRate:
    """A limit on the requests of one credential."""

    per_s: float
    burst: int


@dataclass(frozen=True)
class ServerAccess:
    """Who may use a server, and how much."""

    credentials: CredentialFolder
    origins: tuple[str, ...] = ()
    """Addresses besides loopback at which clients reach the server, as `origin_of` returns them."""
    scopes: frozenset[Scope] = SCOPES
    """No credential gets more than these."""
    reads: RequestRate = RequestRate(300, 3_000)
    """A dragged slider makes up to three requests in each of 60 frames per second."""
    writes: RequestRate = RequestRate(10, 200)
    max_open: int = 1_000
    """Unfinished requests and streams of one credential."""
    max_body_bytes: int = 65_536
    max_upload_bytes: int = 512 << 20
    request_timeout_s: int = 10
    """Time for a request's headers to arrive, and again for its body, or for each 64 KiB of an upload."""

    def allows_host(self, host: str) -> bool:
        """Return whether a Host header names this server. Any port will do: tunnels and containers change it."""
        name = _name(host)
        return name in LOOPBACK or any(name == _name(origin.partition("://")[2]) for origin in self.origins)

    def allows_origin(self, origin: str, host: str) -> bool:
        """Return whether an Origin header names this server's own pages. Another port is another program."""
        return origin in self.origins or (_name(host) in LOOPBACK and origin == f"http://{host}")


def origin_of(url: str) -> str:
    """Return a URL as browsers write it in an Origin header. Raises QuorumError if it has a path or no scheme."""
    scheme, _, host = url.lower().removesuffix("/").partition("://")
    if scheme not in ("http", "https") or not _name(host):
        raise QuorumError(f"{url!r} is not the address of a server; write it like https://quorum.example.com")
    return f"{scheme}://{host.removesuffix(':443' if scheme == 'https' else ':80')}"


def _name(host: str) -> str:
    found = HOST.fullmatch(host.lower())
    return found["name"] if found else ""


def access_of(host: str, urls: Sequence[str], *, read_only: bool = False) -> ServerAccess:
    """Build the access policy of a server that listens on `host`, and that browsers reach at `urls`.

    Raises QuorumError if `host` is not a loopback address and `urls` is empty.
    """
    if in_url(host) not in LOOPBACK and not urls:
        raise QuorumError(f"--host {host} needs --url with the address that browsers use, such as your TLS proxy's")
    return ServerAccess(CredentialFolder(), tuple(map(origin_of, urls)), READ_ONLY if read_only else SCOPES)


def in_url(host: str) -> str:
    """Return a host in the form that a URL needs: an IPv6 address gets square brackets."""
    return f"[{host}]" if ":" in host else host
