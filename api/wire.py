"""What every route uses: JSON responses of msgspec structs, their schemas in OpenAPI, and the served books."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec
from fastapi import Depends
from starlette.requests import HTTPConnection
from starlette.responses import JSONResponse

from quorum.api.sources import Sources

RETURNED: list[object] = []
"""The types that routes return. FastAPI cannot describe them, so `reference/openapi.py` does."""
_encoder = msgspec.json.Encoder(decimal_format="string", order="deterministic")


class Json(JSONResponse):
    """A response that is encoded like the log: decimals are strings, times are integers."""

    def render(self, content: object) -> bytes:
        return _encoder.encode(content)


def returns(kind: object) -> dict[str, Any]:
    """Return the arguments that document a route's response: `@router.get("/books", **returns(Books))`."""
    RETURNED.append(kind)
    return {"response_model": None, "response_class": Json, "openapi_extra": {"x-returns": len(RETURNED) - 1}}


async def _sources(request: HTTPConnection) -> Sources:
    sources: Sources = request.app.state.sources
    return sources


Served = Annotated[Sources, Depends(_sources)]
