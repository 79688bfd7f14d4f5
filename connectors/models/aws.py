"""Shared by the AWS services: an SDK client without retries, and the mapping of its errors.

Keys come from AWS's own credential chain. The SDK limits only the time of each read, so the caller must limit the whole
call.
"""

from collections.abc import Callable
from http import HTTPStatus
from typing import Any

import msgspec

from quorum.connectors.models.http_errors import connection_lost, no_connection, refusal, timed_out, unreadable
from quorum.connectors.models.provider import CONNECT_S, FREE, CallError
from quorum.runtime.environment import VARIABLES
from quorum.schemas.errors import BookError

_THROTTLED = ("ThrottlingException", "TooManyRequestsException")
"""Error codes for a rate limit that older services send with status 400."""
_UNSENT = {"EndpointConnectionError", "ConnectTimeoutError", "SSLError", "ProxyConnectionError"}
_NO_KEYS = {"NoCredentialsError", "PartialCredentialsError", "CredentialRetrievalError", "TokenRetrievalError"}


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
    from botocore.exceptions import BotoCoreError  # noqa: PLC0415

    from quorum.connectors.boto import new_session  # noqa: PLC0415

    config = Config(
        retries={"total_max_attempts": 1, "mode": "standard"},
        connect_timeout=min(CONNECT_S, longest_s),
        read_timeout=longest_s,
        max_pool_connections=calls,
        signature_version="bearer" if VARIABLES.get(bearer) else None,  # the SDK would look only in os.environ
    )
    try:
        session = new_session(region or None)
        if session.get_credentials() is None and not VARIABLES.get(bearer):
            raise BookError("the AWS keys are missing: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a profile")
        return session.client(service, endpoint_url=endpoint or None, config=config)
    except (BotoCoreError, ValueError) as error:  # ValueError: the endpoint is not a valid address
        unset = type(error).__name__ == "NoRegionError"
        where = "AWS_REGION" if region is None else "`region`, or AWS_REGION"
        advice = f"set {where}" if unset else f"correct the AWS settings ({type(error).__name__})"
        raise BookError(f"{name} cannot be called: {advice}") from None


def invoke[T](method: Callable[..., object], shape: type[T], within_s: float, **request: object) -> T:
    """Call a method of a client, and return its response as `shape`. Raises CallError."""
    from botocore.exceptions import BotoCoreError, ClientError  # noqa: PLC0415 - slow to import

    try:
        return msgspec.convert(method(**request), shape)
    except ClientError as error:
        raise _refused(error.response) from None
    except BotoCoreError as error:
        raise _broken(type(error).__name__, within_s) from None
    except Exception:  # noqa: BLE001 - the SDK fails in many ways on a body that is not the expected JSON
        raise unreadable() from None


def _refused(response: dict[str, Any]) -> CallError:
    """Return the CallError for a response that the SDK reports as an error."""
    error = response.get("Error", {})
    metadata = response.get("ResponseMetadata", {})
    status = metadata.get("HTTPStatusCode")
    code = error.get("Code")
    if not isinstance(status, int):
        return connection_lost()
    if status == HTTPStatus.BAD_REQUEST and code in _THROTTLED:
        status = 429
    return refusal(status, code, error.get("Message"), metadata.get("HTTPHeaders"))


def _broken(kind: str, within_s: float) -> CallError:
    """Return the CallError for a call that the SDK could not complete, by the name of the exception."""
    if kind in _UNSENT:
        return no_connection()
    if kind in _NO_KEYS:
        return CallError("unavailable", f"the keys of AWS cannot be had ({kind})", FREE)
    if kind == "ParamValidationError":
        return CallError("unavailable", "the SDK does not take the request", FREE)
    if kind == "ReadTimeoutError":
        return timed_out(within_s)
    return unreadable() if kind == "ResponseParserError" else connection_lost()
