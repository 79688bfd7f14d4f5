"""Maps HTTP errors of a provider to outcomes: whether the call was free and whether it may be retried.

A service that rejects a request has not run the model, so the call costs nothing. A gateway that timed out may have run
it.
"""

import re
import time
from collections.abc import Iterator, Mapping
from dataclasses import replace
from http import HTTPStatus as Status

from quorum.connectors.models.provider import (
    FREE,
    LOST,
    TOO_LONG,
    CallError,
    Outcome,
    as_dict,
    error_code_of,
    malformed,
    quotable,
)
from quorum.connectors.retry_after import advised_delay_s, duration_s, retry_delay_s
from quorum.schemas.events.verdicts import FailCode

_COMPLAINING = (400, 422, 500)
"""Statuses with which servers refuse a field of a request. llama.cpp sends 500 if a chat template does."""
_COMPLAINT_CHARS = 2_000
_BAD_OUTPUT = ("json_validate_failed", "tool_use_failed")
"""Groq's codes for a reply that does not fit its schema, sent as a bad request."""
_BAD_TOOL_CALL = re.compile(r"invalid sequence|tool.?use", re.IGNORECASE)
"""Bedrock's words for the same, sent with status 424."""
_CUT_OFF = "max_tokens or model output limit was reached"
"""OpenAI's words for some replies that were cut off, also sent as a bad request."""
_RATE_LIMIT = re.compile(r"rate.?limit|too many requests|resource.exhausted", re.IGNORECASE)
_MESSAGE_FIELDS = ("message", "detail", "loc", "msg", "param", "metadata", "raw")
_MAX_DEPTH = 6
_FILTERED = ("content_filter", "content_policy_violation", "data_inspection_failed")
_FILTERED_TEXTS = ("Content Exists Risk", "input was flagged", "Request blocked: ")
"""The filters of DeepSeek and OpenRouter have no code of their own."""
_QUOTED = (400, 404, 413, 422, 424)
"""Statuses whose messages help to correct a book. Those about the account are quoted too."""
_STATUSES: dict[int, tuple[Outcome, bool, FailCode]] = {
    401: ("unavailable", False, "bad_key"),
    402: ("unavailable", False, "no_credit"),
    403: ("unavailable", False, "no_access"),
    404: ("unavailable", False, "no_model"),
    424: ("unavailable", True, "model_failed"),
    429: ("throttled", False, "rate_limit"),
    **dict.fromkeys((408, 504, 524), ("timeout", True, "provider_timeout")),
}
"""Outcome of a status, whether the model may have run, and its code."""
_WORDING: dict[FailCode, str] = {
    "bad_key": "the key is not accepted",
    "no_credit": "the account has no credit",
    "no_access": "the key may not use this model, or has expired",
    "day_used_up": "the account's quota for the day is used up",
    "no_model": "there is no such model or address, as when an endpoint lacks its /v1",
    "bad_request": "the provider does not take the request",
    "rate_limit": "the provider limits the rate of calls",
    "model_failed": "the model failed",
    "provider_failed": "the provider fails",
    "provider_timeout": "the provider gave up on the model",
}
ABOUT_ACCOUNT = frozenset({"bad_key", "no_login", "no_credit", "no_access", "day_used_up"})
"""Codes that blame the key, the credit or the day's quota, so that asking on is vain."""
ABOUT_REQUEST = frozenset({"bad_request", "no_model"})
"""Codes that blame the request or its address, so that the same one would fail again."""
_ACCOUNT_PROBLEMS: dict[FailCode, re.Pattern[str]] = {
    "bad_key": re.compile(
        r"api.?key.{0,12}(not valid|invalid|expired)|(invalid|incorrect).{0,12}api.?key", re.IGNORECASE
    ),
    "no_credit": re.compile(
        r"credit balance is too low|insufficient.(quota|balance|credit|funds)|credits are depleted|usage limits",
        re.IGNORECASE,
    ),
    "day_used_up": re.compile(r"per.?day|daily", re.IGNORECASE),
}
"""How providers say that no further question can succeed. They do not agree on a status for that."""


def refusal(
    status: int,
    code: object,
    message: object,
    headers: Mapping[str, str] | None = None,
    secret: str = "",
    details: object = "",
) -> CallError:
    """Return the CallError for a response that is not a success. `code`, `message` and `details` are from its body.

    Headers and details are never quoted, and the message only without `secret` and whatever else may be a key.
    """
    if _CUT_OFF in str(message):
        return _cut_off()
    if code in _BAD_OUTPUT or (status == Status.FAILED_DEPENDENCY and _BAD_TOOL_CALL.search(str(message))):
        return malformed(quotable(message, secret))

    error_code = error_code_of(code, secret)
    is_broken = status >= Status.INTERNAL_SERVER_ERROR
    otherwise: FailCode = "provider_failed" if is_broken else "bad_request"
    header_wait_s = retry_delay_s(headers or {}, time.time_ns())
    # OpenRouter sends 402 with a delay if the account has credit, but parallel calls have reserved it all.
    meant = Status.TOO_MANY_REQUESTS if status == Status.PAYMENT_REQUIRED and header_wait_s else status
    outcome, may_have_run, what = _STATUSES.get(meant, ("unavailable", False, otherwise))
    is_filtered = error_code in _FILTERED or any(each in str(message) for each in _FILTERED_TEXTS)
    outcome = "refused" if outcome == "unavailable" and is_filtered else outcome
    may_have_run |= outcome == "refused" and error_code == "content_filter"  # Azure bills a prompt that it blocks
    if outcome == "refused" and status == Status.FORBIDDEN:
        what = otherwise
    if meant == status:
        what = _account_problem(status, f"{error_code} {message} {details}"[:_COMPLAINT_CHARS]) or what

    quote = quotable(message, secret) if status in _QUOTED or what in ABOUT_ACCOUNT else ""
    is_complaint = status in _COMPLAINING and outcome != "refused" and what not in ABOUT_ACCOUNT
    is_temporary = (is_broken or outcome == "throttled") and what not in ("bad_key", "no_credit")
    wait_s = header_wait_s or advised_delay_s(str(message)[:_COMPLAINT_CHARS])
    return CallError(
        outcome,
        f"{_WORDING[what]} (HTTP {status}{f', {error_code}' if error_code else ''}){f': {quote}' if quote else ''}",
        LOST if may_have_run else FREE,
        may_retry=is_temporary and not may_have_run and what != "day_used_up",
        retry_after_s=wait_s if is_temporary else 0.0,
        complaint=message[:_COMPLAINT_CHARS].lower() if isinstance(message, str) and is_complaint else "",
        code=what,
        http_status=int(status),
    )


def _cut_off() -> CallError:
    return CallError("unparsable", TOO_LONG, may_retry=True, is_cut_off=True, code="cut_off")


def _account_problem(status: int, said: str) -> FailCode | None:
    """Return which of `_ACCOUNT_PROBLEMS` an error reports, if any."""
    if status >= Status.INTERNAL_SERVER_ERROR:
        return None
    # A limit on calls says nothing about the key, and no other status means a quota.
    impossible = "bad_key" if status == Status.TOO_MANY_REQUESTS else "day_used_up"
    found = (problem for problem, words in _ACCOUNT_PROBLEMS.items() if problem != impossible and words.search(said))
    return next(found, None)


def refusal_in(body: object, status: int, headers: Mapping[str, str] | None = None, secret: str = "") -> CallError:
    """Return the CallError for the body of an error, in any of the shapes that servers give it.

    Gateways send errors with HTTP 200. The status is then the one in the body, or else that of a bad gateway.
    """
    error = _unwrapped(body)
    fields = as_dict(error)
    message = " ".join(_messages(error))
    if str(fields.get("failed_generation")).startswith("max completion tokens"):
        return _cut_off()
    if status < Status.MULTIPLE_CHOICES:
        named = [str(fields.get(name)) for name in ("code", "status", "status_code")]
        implied = 429 if _RATE_LIMIT.search(f"{named} {fields.get('type')} {message}") else 502
        status = next((int(each) for each in named if re.fullmatch("[45][0-9][0-9]", each)), implied)
    details = fields.get("details")
    refused = refusal(status, fields.get("code") or fields.get("type"), message, headers, secret, details)
    if (refused.may_retry or refused.outcome == "throttled") and isinstance(details, list):  # Google's RetryInfo
        delays_s = (duration_s(str(as_dict(each).get("retryDelay"))) for each in details)
        refused.retry_after_s = max([refused.retry_after_s, *delays_s])
    return refused


def broken_off(error: CallError) -> CallError:
    """Return the error marked as possibly billed, because it came after the model had started to answer."""
    if error.outcome == "unparsable":
        return error
    return replace(error, reply=LOST, may_retry=False, complaint="", is_cut_off=False)


def unanswered(error: object, secret: str) -> CallError:
    """Return the CallError for an error that a batch lists without an HTTP status. Such a request is not billed."""
    error = _unwrapped(error)
    code = error_code_of(as_dict(error).get("code") or as_dict(error).get("type"), secret)
    detail = ["the batch has no answer", code, quotable(" ".join(_messages(error)), secret)]
    return CallError("refused" if code in _FILTERED else "unavailable", ": ".join(filter(None, detail)), FREE)


def _unwrapped(body: object) -> object:
    error = body[0] if isinstance(body, list) and body else body
    return error.get("error") or error if isinstance(error, dict) else error


def _messages(error: object, depth: int = 0) -> Iterator[str]:
    """Yield the texts of an error that say what is wrong, and not those that repeat the request or the reply."""
    if isinstance(error, str):
        yield error
    elif depth < _MAX_DEPTH and isinstance(error, dict | list):
        for inner in map(error.get, _MESSAGE_FIELDS) if isinstance(error, dict) else error:
            yield from _messages(inner, depth + 1)


def no_connection() -> CallError:
    """Return the error of a call that never reached the provider. It costs nothing."""
    return CallError("unavailable", "no connection to the provider", FREE, may_retry=True, code="no_connection")


def timed_out(within_s: float) -> CallError:
    """Return the error of a call without a complete answer in time. The model may have run."""
    return CallError("timeout", f"no whole answer within {within_s:.1f} s")


def connection_lost() -> CallError:
    """Return the error of a connection that broke after the question was sent. The model may have run."""
    return CallError("unavailable", "the connection broke before the answer was whole")


def unfinished() -> CallError:
    """Return the error of a response that does not say that the model has finished. The model may have run."""
    return CallError("unavailable", "the service ended the answer before it was whole")


def unreadable() -> CallError:
    """Return the error of a success with an unexpected body, such as a proxy's page. The model may have run."""
    return CallError("unavailable", "the body of the answer is not what this kind of service sends")
