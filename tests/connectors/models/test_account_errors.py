"""Errors after which no question can succeed are told from those that pass, in the shapes that providers give them."""

from typing import Any

import pytest

from quorum.connectors.models.http_errors import ABOUT_ACCOUNT, refusal_in

GOOGLE_QUOTA = "You exceeded your current quota, please check your plan and billing details."


def google(quota: str) -> dict[str, Any]:
    return {"message": GOOGLE_QUOTA, "details": [{"violations": [{"quotaId": f"GenerateRequests{quota}PerProject"}]}]}


@pytest.mark.parametrize(
    ("status", "error", "stops"),
    [
        (400, {"message": "API key not valid. Please pass a valid API key."}, True),
        (400, {"type": "invalid_request_error", "message": "Your credit balance is too low to access the API."}, True),
        (401, {"message": "invalid x-api-key"}, True),
        (402, {"message": "Insufficient Balance"}, True),
        (429, {"code": "insufficient_quota", "message": GOOGLE_QUOTA}, True),
        (429, google("PerDay"), True),
        (429, {"message": "Rate limit exceeded: free-models-per-day."}, True),
        (429, google("PerMinute"), False),
        (400, {"message": "The daily candles are too long."}, False),
        (403, {"message": "This model requires moderation. Your input was flagged."}, False),
        (403, {"message": "Request blocked: prompt injection patterns detected"}, False),
        (503, {"message": "Insufficient funds at the upstream provider."}, False),
    ],
)
def test_an_error_about_the_account_is_quoted_and_not_retried(status: int, error: dict[str, Any], stops: bool) -> None:
    refused = refusal_in({"error": error}, status)
    assert (refused.code in ABOUT_ACCOUNT) == stops
    if stops:
        assert (error["message"] in refused.detail, refused.may_retry) == (True, False)


def test_credit_that_parallel_calls_have_reserved_is_waited_for() -> None:
    error = {"code": 402, "message": "Insufficient credits for the requests in flight."}
    refused = refusal_in({"error": error}, 402, {"retry-after": "7"})
    assert (refused.outcome, refused.may_retry, refused.retry_after_s) == ("throttled", True, 7)
    assert refused.code not in ABOUT_ACCOUNT
