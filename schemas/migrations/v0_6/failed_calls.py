"""Gives its code and status to a model's failure, of which releases up to 0.6.0 stored only a sentence."""

import re

from msgspec.structs import replace

from quorum.schemas.events.verdicts import FailCode, VerdictFailed

_CODE_BY_START: dict[str, FailCode] = {
    "the key is not accepted": "bad_key",
    "nothing was sent": "no_login",
    "the account has no credit": "no_credit",
    "the key may not use this model": "no_access",
    "the account's quota for the day is used up": "day_used_up",
    "there is no such model or address": "no_model",
    "the provider does not take the request": "bad_request",
    "the provider limits the rate of calls": "rate_limit",
    "the model failed": "model_failed",
    "the provider fails": "provider_failed",
    "the provider gave up on the model": "provider_timeout",
    "no connection to the provider": "no_connection",
    "The reply does not fit the form.": "malformed",
    "The reply was cut off at max_reply_tokens": "cut_off",
    "paying more needs your consent": "needs_consent",
}
_STATUS = re.compile(r"\(HTTP (\d{3})[,)]")


def coded(failure: VerdictFailed) -> VerdictFailed:
    """Return a stored failure with the code and the status that its sentence states, unless it has a code."""
    if failure.code:
        return failure
    codes = [code for start, code in _CODE_BY_START.items() if failure.detail.startswith(start)]
    if not codes:
        return failure
    status = _STATUS.search(failure.detail)
    return replace(failure, code=codes[0], http_status=int(status[1]) if status else 0)
