"""What routes share: JSON responses of msgspec structs, the served books, the caller, and common parameters."""

from http import HTTPStatus
from typing import Annotated, Any

import msgspec
from fastapi import Depends, Header, HTTPException, Path, Query, params
from pydantic import Field
from starlette.requests import HTTPConnection
from starlette.responses import JSONResponse

from quorum.api.idempotent_commands import Commander
from quorum.api.security.credentials import Credential, Scope
from quorum.api.served_books import ServedBooks
from quorum.schemas.fields import LATEST_NS

RETURNED: list[object] = []
"""The types that routes take and return. FastAPI cannot describe them, so `reference/openapi.py` does."""
_encoder = msgspec.json.Encoder(decimal_format="string", order="deterministic")


class Json(JSONResponse):
    """A response that is encoded like the log: decimals are strings, times are integers."""

    def render(self, content: object) -> bytes:
        return _encoder.encode(content)


class OrderedJson(Json):
    """A response whose dictionaries keep their order."""

    def render(self, content: object) -> bytes:
        return msgspec.json.encode(content)


def returns(kind: object, body: type[msgspec.Struct] | None = None) -> dict[str, Any]:
    """Return the arguments that document a route's response: `@router.get("/books", **returns(Books))`.

    `body` documents a request that the route decodes itself.
    """
    RETURNED.append(kind)
    extra: dict[str, object] = {"x-returns": len(RETURNED) - 1}
    if body:
        RETURNED.append(body)
        schema = {"$ref": f"#/components/schemas/{body.__name__}"}
        extra["requestBody"] = {"required": True, "content": {"application/json": {"schema": schema}}}
    return {"response_model": None, "response_class": Json, "openapi_extra": extra}


def held(name: str) -> params.Depends:
    """Return a FastAPI dependency that provides `app.state.NAME` to a route."""

    async def get(request: HTTPConnection) -> object:
        return getattr(request.app.state, name)

    return params.Depends(get)


async def _served(request: HTTPConnection) -> object:
    sources = request.app.state.sources
    values = *request.path_params.values(), *(value for _, value in request.query_params.multi_items())
    await sources.update(*(each for each in values if str(each).startswith(("live:", "run:", "study:"))))
    return sources


async def _caller(request: HTTPConnection) -> object:
    return request.state.caller


Served = Annotated[ServedBooks, Depends(_served)]
Commands = Annotated[Commander, held("commander")]
Caller = Annotated[Credential, Depends(_caller)]
BookId = Annotated[str, Path(description="An id from /api/v1/books, such as `live:btc` or `run:demo`.")]
Time = Annotated[int | None, Query(ge=0, le=LATEST_NS, description="Nanoseconds since 1970.")]
Reason = Annotated[str, Field(pattern=r"\S", max_length=1_000, description="Recorded in the log.")]
RetryKey = Annotated[str, Header(description="A retry with the same key and body is not sent again.")]


def require(caller: Credential, scope: Scope) -> None:
    """Raise HTTPException unless the caller has a scope."""
    if scope not in caller.scopes:
        own = ", ".join(sorted(caller.scopes))
        raise HTTPException(HTTPStatus.FORBIDDEN, f"this needs the scope {scope}; {caller.holder} has only {own}")


def needs(scope: Scope) -> params.Depends:
    """Return a dependency that refuses callers without a scope. The guard has already demanded `read`."""

    async def check(caller: Caller) -> None:
        require(caller, scope)

    return params.Depends(check)
