"""What routes know about their caller. The guard demands `read`; a route asks for more with `needs`."""

from __future__ import annotations

from http import HTTPStatus
from typing import Annotated

from fastapi import Depends, HTTPException, params
from starlette.requests import HTTPConnection

from quorum.api.security.credentials import Credential, Scope


async def _caller(request: HTTPConnection) -> Credential:
    caller: Credential = request.state.caller
    return caller


Caller = Annotated[Credential, Depends(_caller)]


def needs(scope: Scope) -> params.Depends:
    """Return a dependency that refuses callers without a scope: `@router.post(…, dependencies=[needs("replay")])`."""

    async def check(caller: Caller) -> None:
        if scope not in caller.scopes:
            held = ", ".join(sorted(caller.scopes))
            raise HTTPException(HTTPStatus.FORBIDDEN, f"this needs the scope {scope}; {caller.holder} has only {held}")

    return params.Depends(check)
