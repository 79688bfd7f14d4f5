"""Shared by the AWS services: an SDK client without retries, and the mapping of its errors.

Keys come from AWS's own credential chain. The SDK limits only the time of each read, so the caller must limit the whole
call.
"""

from collections.abc import Callable
from http import HTTPStatus
from typing import Any

import msgspec

from quorum.connectors.models.http_errors import (
    connection_lost,
    no_connection,
    refusal,
    timed_out,
    unreadable,
)
from quorum.connectors.models.provider import CONNECT_S, FREE, CallError
from quorum.runtime.environment import VARIABLES
from quorum.schemas.errors import BookError

_STATUS_MEANT = {
    "AccessDeniedException": 403,
    "ExpiredTokenException": 403,
    "InvalidSignatureException": 401,
    "UnrecognizedClientException": 401,
}
"""Comprehend sends these errors with status 400, although they are about the account and not the request."""


def client(
    service: str,
    name: str,
    longest_s: float,
    *,
    region: str | None = None,
    endpoint: str = "",
    bearer: str = "",
    calls: int = 10,
) -> Any:  # noqa: ANN401 - boto3 has no types
    """Return a client of an AWS service, called `name` in errors. Each read may take `longest_s` at most.

    `region` is the book's, empty if it names none. `bearer` is the variable of the service's own API key, and `calls`
    the maximum number of concurrent calls. Raises BookError if the region or the keys are missing.
    """
    from botocore.config import Config  # noqa: PLC0415 - slow to import
    from botocore.exceptions import BotoCoreError, NoCredentialsError, NoRegionError  # noqa: PLC0415

    from quorum.connectors.aws_errors import reason_of  # noqa: PLC0415
    from quorum.connectors.boto import find_credentials, new_client, new_session  # noqa: PLC0415

    config = Config(
        retries={"total_max_attempts": 1, "mode": "standard"},
        connect_timeout=min(CONNECT_S, longest_s),
        read_timeout=longest_s,
        max_pool_connections=calls,
        signature_version="bearer" if VARIABLES.get(bearer) else None,  # the SDK would look only in os.environ
    )
    try:
        session = new_session(region or None)
        if find_credentials(session) is None and not VARIABLES.get(bearer):
            raise NoCredentialsError
        return new_client(session, service, endpoint_url=endpoint or None, config=config)
    except BotoCoreError as error:
        book_may_name_region = isinstance(error, NoRegionError) and region is not None
        other_way = ", or the model's `region`" if book_may_name_region else ""
        raise BookError(f"{name} cannot be called: {reason_of(error)}{other_way}") from None
    except ValueError:
        raise BookError(f"{name} cannot be called: correct the AWS settings (its endpoint is no address)") from None


def invoke[T](method: Callable[..., object], shape: type[T], within_s: float, **request: object) -> T:
    """Call a method of a client, and return its response as `shape`. Raises CallError."""
    try:
        return msgspec.convert(method(**request), shape)
    except Exception as error:  # noqa: BLE001 - the SDK fails in many ways on a body that is not the expected JSON
        raise _call_error(error, within_s) from None


def _call_error(error: Exception, within_s: float) -> CallError:
    """Return the CallError for whatever the SDK has raised. A request that was not sent costs nothing."""
    from botocore.exceptions import BotoCoreError, ClientError, ReadTimeoutError  # noqa: PLC0415 - slow to import

    from quorum.connectors.aws_errors import unsent  # noqa: PLC0415

    if failure := unsent(error):
        if failure.cause == "network":
            return no_connection()
        if failure.cause == "credentials":
            return CallError("unavailable", f"nothing was sent: {failure.reason}", FREE, code="no_login")
        return CallError("unavailable", failure.reason, FREE)
    if isinstance(error, ClientError):
        return _refused(error.response)
    if isinstance(error, ReadTimeoutError):
        return timed_out(within_s)
    return connection_lost() if isinstance(error, BotoCoreError) else unreadable()


def _refused(response: dict[str, Any]) -> CallError:
    """Return the CallError for a response that the SDK reports as an error."""
    from quorum.connectors.aws_errors import THROTTLED  # noqa: PLC0415 - slow to import

    error = response.get("Error", {})
    metadata = response.get("ResponseMetadata", {})
    status = metadata.get("HTTPStatusCode")
    if not isinstance(status, int):
        return connection_lost()
    if status == HTTPStatus.BAD_REQUEST:
        status = (dict.fromkeys(THROTTLED, 429) | _STATUS_MEANT).get(error.get("Code"), status)
    return refusal(status, error.get("Code"), error.get("Message"), metadata.get("HTTPHeaders"))
