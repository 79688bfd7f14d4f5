"""Old event versions are upcast step by step. A version without an upcaster is rejected, never guessed."""

from typing import Any

import msgspec
import pytest

from quorum.schemas.base import Event
from quorum.schemas.codec import UPCASTERS, Catalogue, decode, encode, version_of
from quorum.schemas.errors import RefusedError
from quorum.schemas.fields import Name, PositiveInt, Price
from quorum.schemas.topics import EVENT_TYPES
from tests.support.schemas.samples import full, sparse


class FundingPaid(Event, frozen=True, kw_only=True):
    """A test event at version 3: v1 had `rate` in percent, v2 as a fraction, and v3 added `venue`."""

    v: PositiveInt = msgspec.field(default_factory=lambda: 3)
    rate: Price
    venue: Name


def to_share(record: dict[str, Any]) -> dict[str, Any]:
    return {**record, "rate": record["rate"] / 100}


def with_venue(record: dict[str, Any]) -> dict[str, Any]:
    return {**record, "venue": record["key"].partition("@")[2]}


FUNDING_UPCASTERS = {("FundingPaid", 1): to_share, ("FundingPaid", 2): with_venue}
CATALOGUE = Catalogue((FundingPaid,), FUNDING_UPCASTERS)
AT = 1_700_000_000_000_000_000
ENVELOPE = f'"type":"FundingPaid","id":"f-1","key":"BTC@okx","occurred_at":{AT},"observed_at":{AT}'
V1 = f'{{{ENVELOPE},"rate":2.5}}'.encode()
V2 = f'{{{ENVELOPE},"v":2,"rate":0.025}}'.encode()
V3 = f'{{{ENVELOPE},"v":3,"rate":0.025,"venue":"okx"}}'.encode()


@pytest.mark.parametrize("payload", [V1, V2, V3], ids=["v1", "v2", "v3"])
def test_every_version_decodes_to_the_current_one(payload: bytes) -> None:
    event = CATALOGUE.decode(payload)
    assert event == FundingPaid(
        id="f-1",
        key="BTC@okx",
        occurred_at=AT,
        observed_at=AT,
        rate=0.025,
        venue="okx",
    )
    assert encode(event) == V3


def test_upcasts_an_old_record_even_if_it_fits_the_current_version() -> None:
    """A record without `v` is version 1, although the current type could decode it unchanged."""
    payload = f'{{{ENVELOPE},"rate":2.5,"venue":"okx"}}'.encode()
    assert encode(CATALOGUE.decode(payload)) == V3


@pytest.mark.parametrize(
    ("upcasters", "payload", "reason"),
    [
        ({}, V1, "no upcaster from version 1 to 2"),
        ({("FundingPaid", 1): to_share}, V1, "no upcaster from version 2 to 3"),
        ({("FundingPaid", 1): to_share}, V2, "no upcaster from version 2 to 3"),
        (FUNDING_UPCASTERS, V3.replace(b'"v":3', b'"v":4'), r"version 4 is not known \(1 to 3 are\)"),
        (FUNDING_UPCASTERS, V3.replace(b'"v":3', b'"v":0'), r"version 0 is not known"),
        (FUNDING_UPCASTERS, V3.replace(b'"v":3', b'"v":"3"'), r"version '3' is not known"),
        (FUNDING_UPCASTERS, V3.replace(b'"v":3', b'"v":3.0'), r"version 3\.0 is not known"),
        (FUNDING_UPCASTERS, V3.replace(b'"v":3', b'"v":true'), r"version True is not known"),
        (FUNDING_UPCASTERS, V1.replace(b'"rate":2.5', b'"rote":2.5'), "not a record of version 1: .* KeyError: 'rate'"),
        (FUNDING_UPCASTERS, V1.replace(b"2.5", b'"2.5"'), "not a record of version 1: .* TypeError"),
    ],
)
def test_rejects_a_record_that_cannot_be_upcast(upcasters: dict[Any, Any], payload: bytes, reason: str) -> None:
    with pytest.raises(RefusedError, match=reason) as refusal:
        Catalogue((FundingPaid,), upcasters).decode(payload)
    assert (refusal.value.event, refusal.value.field, refusal.value.event_id) == ("FundingPaid", "v", "f-1")


@pytest.mark.parametrize(
    ("payload", "field"), [(V1.replace(b"2.5", b"-2.5"), "rate"), (V2.replace(b"@okx", b""), "venue")]
)
def test_an_upcast_record_is_checked_like_any_other(payload: bytes, field: str) -> None:
    with pytest.raises(RefusedError) as refusal:
        CATALOGUE.decode(payload)
    assert refusal.value.field == field


@pytest.mark.parametrize("kind", EVENT_TYPES, ids=lambda kind: kind.__name__)
def test_types_beyond_version_1_write_their_version_and_have_upcasters(kind: type[Event]) -> None:
    version = version_of(kind)
    assert (b'"v":' in encode(sparse(kind))) == (version > 1)
    assert all((kind.__name__, v) in UPCASTERS for v in range(1, version))


def test_rejects_a_version_that_the_event_type_does_not_have() -> None:
    payload = encode(msgspec.structs.replace(full(EVENT_TYPES[0]), v=2))
    with pytest.raises(RefusedError, match="version 2 is not known"):
        decode(payload)
