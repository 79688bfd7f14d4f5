"""Tells an exchange that denies access from one that is down. Waiting helps only with the second."""

from http import HTTPStatus

import ccxt

from quorum.schemas.errors import ProxyError

_DENIED = (
    HTTPStatus.BAD_REQUEST,
    HTTPStatus.UNAUTHORIZED,
    HTTPStatus.FORBIDDEN,
    HTTPStatus.UNAVAILABLE_FOR_LEGAL_REASONS,
)


def is_denial(error: Exception, status: int | None) -> bool:
    """Return whether an exchange has refused a request because of the API key, the caller's country or a setting.

    Unlike an outage or a rate limit, that does not pass with time. `status` is the HTTP status, if there was a
    response. ccxt's classes alone do not tell: a blocked country is ExchangeNotAvailable, and a broken tunnel an
    ExchangeError.
    """
    is_busy = isinstance(error, ccxt.DDoSProtection | ccxt.RateLimitExceeded | ccxt.OnMaintenance)
    if is_busy or (status or 0) >= HTTPStatus.INTERNAL_SERVER_ERROR:
        return False
    has_known_code = isinstance(error, ccxt.ExchangeError) and type(error) is not ccxt.ExchangeError
    return has_known_code or status in _DENIED or isinstance(error, ProxyError)
