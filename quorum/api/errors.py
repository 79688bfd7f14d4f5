"""Turns errors into a `Problem`, without the server's paths."""

import re
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any

from fastapi import FastAPI
from fastapi.exceptions import RequestValidationError
from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection
from starlette.responses import Response

from quorum.api.problem import Problem, refusal_response
from quorum.api.route_helpers import Json
from quorum.api.served_books import ServedBooks
from quorum.schemas.errors import LogError, NotFoundError, QuorumError
from quorum.schemas.logins import without_logins

MAX_DETAIL = 1_000
_FOLDERS = re.compile(r"(?<![^\s'\"`(=])(?!/api/)(?:~|\.{1,2})?/(?:[^\s/'\"`]+/)+")


def without_paths(sentence: str, sources: ServedBooks) -> str:
    """Return a message with each run's folder replaced by its id, and other paths by their last part."""
    runs = {str(source.folder): source.id for source in sources.all() if "/" in str(source.folder)}
    for folder in sorted(runs, key=len, reverse=True):
        sentence = sentence.replace(folder, runs[folder])
    return _FOLDERS.sub("", sentence)


def problem_of(error: QuorumError, sources: ServedBooks) -> Problem:
    """Return an error as a client may see it."""
    return Problem(_shown(str(error), sources), error.code, shown_facts(error.facts, sources))


def shown_facts(facts: Mapping[str, object], sources: ServedBooks) -> dict[str, Any]:
    """Return the facts of an error as a client may see them. Their texts hide what its sentence hides."""

    def shown(value: object) -> object:
        if isinstance(value, list | tuple):
            return [shown(each) for each in value]
        return value if isinstance(value, int | float | None) else _shown(str(value), sources)

    return {name: shown(value) for name, value in facts.items()}


def _shown(text: str, sources: ServedBooks) -> str:
    return _encodable(without_paths(without_logins(text), sources))


def _encodable(text: str) -> str:
    return text[:MAX_DETAIL].encode(errors="replace").decode()  # it may quote a lone surrogate


def handle_errors(app: FastAPI) -> None:
    """Register handlers that answer a QuorumError, a refused request or an invalid one with a `Problem`."""
    app.exception_handler(QuorumError)(_refused)
    app.exception_handler(HTTPException)(_turned_away)
    app.exception_handler(RequestValidationError)(_invalid)


async def _refused(request: HTTPConnection, error: QuorumError) -> Json:
    statuses = {NotFoundError: HTTPStatus.NOT_FOUND, LogError: HTTPStatus.SERVICE_UNAVAILABLE}
    status = next((statuses[kind] for kind in type(error).__mro__ if kind in statuses), HTTPStatus.BAD_REQUEST)
    return Json(problem_of(error, request.app.state.sources), status)


async def _turned_away(_: HTTPConnection, error: HTTPException) -> Response:
    return refusal_response(error)


async def _invalid(_: HTTPConnection, error: RequestValidationError) -> Json:
    first = error.errors()[0]
    reason = first["msg"].removeprefix("Value error, ")
    place = [_encodable(str(step)) for step in first["loc"]]
    problem = _encodable(reason)
    facts = {"place": place, "problem": problem}
    return Json(
        Problem(_encodable(f"{'.'.join(place)}: {problem}"), "invalid_request", facts), HTTPStatus.UNPROCESSABLE_ENTITY
    )
