"""Builds the OpenAPI document: FastAPI describes the requests, msgspec the responses."""

from pathlib import Path
from typing import Any

import msgspec
from fastapi import APIRouter, FastAPI, Request, Response
from fastapi.openapi.utils import get_openapi
from starlette.staticfiles import StaticFiles

from quorum.api.problem import Problem
from quorum.api.route_helpers import RETURNED

DESCRIPTION = """\
Reads the logs of finished runs and live books, and sends commands to live books.

Times are integers: nanoseconds since 1970, UTC. Money is a decimal string. `seq` is a position in a book's journal.
Programs send a bearer token from `quorum ops token NAME`. This page uses your login, and its commands are real.
"""
router = APIRouter(include_in_schema=False)
_files = StaticFiles(directory=Path(__file__).with_name("static"), packages=[("fastapi_swagger", "resources")])
"""The page is ours, because the package's own has an inline script, which the content security policy forbids."""


def document(app: FastAPI) -> dict[str, Any]:
    """Return the OpenAPI document of the application's routes."""
    described = get_openapi(title="Quorum", version="1", description=DESCRIPTION, routes=app.routes)
    (*returned, problem), structs = msgspec.json.schema_components(
        [*RETURNED, Problem], ref_template="#/components/schemas/{name}"
    )
    if event := structs.get("Event"):  # stands for any of its subclasses
        event["properties"]["type"] = {
            "type": "string",
            "description": "docs/reference/events.md lists each type's fields.",
        }
        event.pop("additionalProperties", None)
    for operation in (operation for path in described["paths"].values() for operation in path.values()):
        responses = operation["responses"]
        responses.pop("422", None)
        if (index := operation.pop("x-returns", None)) is not None:
            for response in (response for status, response in responses.items() if status.startswith("2")):
                response.setdefault("content", {})["application/json"] = {"schema": returned[index]}
        for status, meaning in {"4XX": "The request was refused.", "503": "The log cannot be reached."}.items():
            responses[status] = {"description": meaning, "content": {"application/json": {"schema": problem}}}
    requests = described.get("components", {}).get("schemas", {})
    described["components"] = {
        "schemas": {name: each for name, each in requests.items() if not name.endswith("ValidationError")} | structs,
        "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
    }
    return described | {"security": [{"token": []}]}


@router.get("/openapi.json")
def openapi(request: Request) -> Response:
    """Return the OpenAPI document."""
    app = request.app
    app.openapi_schema = app.openapi_schema or document(app)
    return Response(msgspec.json.encode(app.openapi_schema), media_type="application/json")


@router.get("/docs")
@router.get("/docs/{name}")
async def swagger_ui(request: Request) -> Response:
    """Return Swagger UI, or one of its files."""
    return await _files.get_response(request.path_params.get("name", "index.html"), request.scope)
