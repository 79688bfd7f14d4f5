"""Our session of boto3 loads the same descriptions as the default one, and parses times as it does."""

from __future__ import annotations

import pytest
from botocore.loaders import Loader
from botocore.utils import parse_timestamp

from quorum.connectors.boto import _FileLoader, new_session, parse_time


@pytest.mark.parametrize(("service", "kind"), [("s3", "service-2"), ("s3", "paginators-1"), ("sts", "service-2")])
def test_descriptions_of_services_are_loaded_as_botocore_loads_them(service: str, kind: str) -> None:
    _FileLoader.load_file.cache_clear()  # clients adjust the descriptions that they share
    loader = new_session()._session.get_component("data_loader")
    assert loader.load_service_model(service, kind) == Loader().load_service_model(service, kind)


@pytest.mark.parametrize(
    "text",
    [
        "2026-01-02T03:04:05.000Z",
        "2026-01-02T03:04:05Z",
        "2026-01-02T03:04:05+01:00",
        "Thu, 01 Jan 2026 00:00:00 GMT",
        "1767323045",
        1767323045,
        1767323045.5,
        "20260102T030405Z",
    ],
)
def test_times_are_parsed_as_botocore_parses_them(text: object) -> None:
    found = parse_time(text)
    assert found == parse_timestamp(text)
    assert found.tzinfo is not None or parse_timestamp(text).tzinfo is None


def test_rejects_an_invalid_time() -> None:
    for text in ("noT", "noZ", "none"):
        with pytest.raises(ValueError, match=text):
            parse_time(text)
