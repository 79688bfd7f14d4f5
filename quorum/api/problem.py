"""The body of every answer with which the server refuses a request."""

from http import HTTPStatus
from typing import Any

import msgspec
from starlette.exceptions import HTTPException
from starlette.responses import JSONResponse


class Problem(msgspec.Struct, frozen=True):
    """Why a request failed."""

    detail: str
    """One sentence for people. Its wording may change in any release."""
    code: str
    """The case, for programs."""
    facts: dict[str, Any] = {}
    """Its details by name, such as `setting`."""


def refusal_response(refusal: HTTPException) -> JSONResponse:
    """Return the answer to a request that its status describes. The code is that status's name, such as "forbidden"."""
    problem = Problem(refusal.detail, HTTPStatus(refusal.status_code).name.lower())
    return JSONResponse(msgspec.to_builtins(problem), refusal.status_code, refusal.headers)
