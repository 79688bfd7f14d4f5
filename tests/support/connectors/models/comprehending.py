"""Responses in the wire format of Amazon Comprehend."""

from collections.abc import Sequence
from typing import Any

from tests.support.connectors.models.servers import Response, made

GOOD = {"Positive": 0.9, "Negative": 0.05, "Neutral": 0.04, "Mixed": 0.01}
BAD = {"Positive": 0.1, "Negative": 0.7, "Neutral": 0.1, "Mixed": 0.1}


def scored(*texts: object) -> Response:
    """Return a response with one result for each set of scores."""
    return batch_response(
        [{"Index": n, "Sentiment": "POSITIVE", "SentimentScore": each} for n, each in enumerate(texts)]
    )


def batch_response(results: object, errors: Sequence[Any] = ()) -> Response:
    """Return a response with any results and errors, valid or not."""
    return made({"ResultList": results, "ErrorList": list(errors)}, Content_Type="application/x-amz-json-1.1")


def failed(status: int, code: str) -> Response:
    """Return an error response."""
    return made({"__type": code, "Message": "told"}, status, Content_Type="application/x-amz-json-1.1")
