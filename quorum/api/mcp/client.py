"""Calls the REST API of one `quorum serve` with one token."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any

import httpx2
import msgspec

from quorum.connectors.keys import origin_of
from quorum.schemas.errors import QuorumError

TIMEOUT_S = 60.0


class Api:
    """A connection to the API. Its methods raise QuorumError with a sentence that contains no token."""

    def __init__(self, http: httpx2.AsyncClient, url: str) -> None:
        self._http = http
        self.url = url

    async def get(self, path: str, **query: str | float | None) -> Any:  # noqa: ANN401 - JSON
        """Return the answer to a GET request. Parameters that are None are left out."""
        return await self.send("GET", path, {name: value for name, value in query.items() if value is not None})

    async def send(
        self, method: str, path: str, query: Mapping[str, str | float], body: object = None, work_s: float = 0
    ) -> Any:  # noqa: ANN401 - JSON
        """Send a request once, and return its answer. `work_s` is how long the server may work on it."""
        try:
            answer = await self._http.request(
                method,
                f"{self.url}/api/v1{path}",
                params=query,
                json=msgspec.to_builtins(body),
                timeout=TIMEOUT_S + work_s,
            )
            content = answer.json()
            if not answer.is_success:
                raise QuorumError(content["detail"])
        except (httpx2.HTTPError, ValueError, LookupError, TypeError) as error:
            doubt = "" if method == "GET" else "; the request may have arrived, so look before you repeat it"
            raise QuorumError(
                f"no answer from Quorum at {self.url} ({type(error).__name__}); check that `quorum serve` runs{doubt}"
            ) from None
        return content

    async def books(self, *, with_runs: bool) -> list[str]:
        """Return the ids of the served books."""
        books = await self.get("/books")
        return [each["id"] for each in books["live"] + (books["runs"] if with_runs else [])]


@asynccontextmanager
async def connect(url: str, token: str, *, trading: bool) -> AsyncIterator[Api]:
    """Yield a connection to the API of `quorum serve`, after checking that the token suits an AI assistant.

    Raises QuorumError if the token would travel unencrypted, or has the scope `operate`. It must have the scope
    `propose` with `trading`, and must not have it otherwise.
    """
    origin = origin_of(url)
    if not origin.is_private:
        raise QuorumError(f"{url} would get the token unencrypted; use https, or a tunnel to localhost")
    # Without TLS, a proxy from the environment would see the token. A kept connection may close just as it is reused.
    async with httpx2.AsyncClient(
        headers={"authorization": f"Bearer {token}", "connection": "close"}, trust_env=origin.scheme == "https"
    ) as http:
        api = Api(http, url.rstrip("/"))
        scopes = (await api.get("/me"))["scopes"]
        advice = f"make one with `quorum ops token NAME --scope {'propose' if trading else 'replay'}`"
        if "operate" in scopes:
            raise QuorumError(f"the token for {url} has the scope operate, which no model may hold; {advice}")
        if trading and "propose" not in scopes:
            raise QuorumError(f"--trading needs a token for {url} with the scope propose; {advice}")
        if "propose" in scopes and not trading:
            raise QuorumError(f"the token for {url} has the scope propose, which is only for --trading; {advice}")
        yield api
