"""Turns errors into `{"detail": sentence}`, without the server's paths."""

import re
from http import HTTPStatus

import msgspec
from fastapi import FastAPI
from fastapi.exceptions import RequestValidationError
from starlette.requests import HTTPConnection

from quorum.api.route_helpers import Json
from quorum.api.served_books import ServedBooks
from quorum.schemas.errors import LogError, NotFoundError, QuorumError

MAX_DETAIL = 1_000
_FOLDERS = re.compile(r"(?<![^\s'\"`(=])(?!/api/)(?:~|\.{1,2})?/(?:[^\s/'\"`]+/)+")


class Problem(msgspec.Struct, frozen=True):
    """Why a request failed."""

    detail: str


def without_paths(sentence: str, sources: ServedBooks) -> str:
    """Return a message with each run's folder replaced by its id, and other paths by their last part."""
    runs = {str(source.folder): source.id for source in sources.all() if "/" in str(source.folder)}
    for folder in sorted(runs, key=len, reverse=True):
        sentence = sentence.replace(folder, runs[folder])
    return _FOLDERS.sub("", sentence)


def handle_errors(app: FastAPI) -> None:
    """Register handlers that turn a QuorumError or an invalid request into a JSON response with one sentence."""
    app.exception_handler(QuorumError)(_refused)
    app.exception_handler(RequestValidationError)(_invalid)


async def _refused(request: HTTPConnection, error: QuorumError) -> Json:
    statuses = {NotFoundError: HTTPStatus.NOT_FOUND, LogError: HTTPStatus.SERVICE_UNAVAILABLE}
    status = next((statuses[kind] for kind in type(error).__mro__ if kind in statuses), HTTPStatus.BAD_REQUEST)
    return _problem(without_paths(str(error), request.app.state.sources), status)


async def _invalid(_: HTTPConnection, error: RequestValidationError) -> Json:
    first = error.errors()[0]
    reason = first["msg"].removeprefix("Value error, ")
    return _problem(f"{'.'.join(map(str, first['loc']))}: {reason}", HTTPStatus.UNPROCESSABLE_ENTITY)


def _problem(sentence: str, status: int) -> Json:
    return Json(Problem(sentence[:MAX_DETAIL].encode(errors="replace").decode()), status)  # may quote a lone surrogate
