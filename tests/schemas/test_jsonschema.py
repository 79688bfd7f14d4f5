"""The published JSON Schemas: events that match them can be decoded, whichever program wrote them."""

import json
import re
from decimal import Decimal
from pathlib import Path
from typing import Any

import msgspec
import pytest
from jsonschema import Draft202012Validator

from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from quorum.schemas.topics import EVENT_TYPES
from tests.support.schemas.bounds import BAD_NUMBERS, CASES, GOOD_NUMBERS, as_type_of, changed, fields_of
from tests.support.schemas.samples import GOLDEN, full, golden_lines
from tests.support.schemas.validation import DOCS, published, validator

NAMES = [kind.__name__ for kind in EVENT_TYPES]


def fits(event: Event) -> bool:
    valid: bool = validator(type(event).__name__).is_valid(json.loads(encode(event)))
    return valid


def record_of(kind: type[Event]) -> dict[str, Any]:
    record: dict[str, Any] = json.loads(encode(full(kind)))
    return record


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
def test_every_schema_is_valid_and_identifies_its_event_type(name: str) -> None:
    Draft202012Validator.check_schema(published(name))
    assert published(name)["title"] == name
    assert published(name)["$id"] == f"urn:quorum:event:{name}:1"
    assert published(name)["properties"]["type"] == {"const": name}
    assert published(name)["description"]
    assert published(name)["additionalProperties"] is False


def test_there_is_exactly_one_schema_file_per_event_type() -> None:
    assert sorted(path.stem for path in (DOCS / "schemas").iterdir()) == sorted(NAMES)


@pytest.mark.slow
@pytest.mark.parametrize("path", sorted(GOLDEN.glob("v1/*.jsonl")), ids=lambda path: path.stem)
def test_golden_events_match_their_own_schema_and_no_other(path: Path) -> None:
    for line in golden_lines(path):
        assert [name for name in NAMES if validator(name).is_valid(json.loads(line))] == [path.stem]


@pytest.mark.slow
@pytest.mark.parametrize(("path", "rule"), CASES)
def test_schemas_contain_the_bounds_of_numbers(path: str, rule: str) -> None:
    for number in BAD_NUMBERS[rule]:
        value = as_type_of(path, number)
        assert value is None or not fits(changed(path, value)[0])
    for number in GOOD_NUMBERS[rule]:
        value = as_type_of(path, number)
        assert value is None or fits(changed(path, value)[0])


@pytest.mark.slow
@pytest.mark.parametrize("path", fields_of(Decimal))
def test_schemas_accept_decimals_only_as_well_formed_strings(path: str) -> None:
    event = json.loads(encode(changed(path, Decimal(1))[0]))
    holder, field = location_of(event, path)
    for bad in ("NaN", "Infinity", "1E+2", "1e-7", " 1", "1_0", "+1", ".5", "01", "1.", "", "-", 1.5):
        holder[field] = bad
        assert not validator(event["type"]).is_valid(event), bad
    for good in ("1", "0.50", "0.00000012", "1.2E-7", "1" * 12):
        holder[field] = good
        assert validator(event["type"]).is_valid(event), good


def location_of(event: dict[str, Any], path: str) -> tuple[dict[str, Any], str]:
    """Return the JSON object that contains the field (the event or one of its parts), and the field's name."""
    *steps, field = re.findall(r"\w+", changed(path, Decimal(1))[1])
    holder: Any = event
    for step in steps:
        holder = holder[int(step) if step.isdigit() else step]
    return holder, field


@pytest.mark.slow
@pytest.mark.parametrize("kind", EVENT_TYPES, ids=NAMES)
def test_schemas_reject_missing_unknown_and_invalid_fields(kind: type[Event]) -> None:
    schema = validator(kind.__name__)
    for field in msgspec.structs.fields(kind):
        without = {name: value for name, value in record_of(kind).items() if name != field.name}
        assert schema.is_valid(without) != field.required
        assert not schema.is_valid({**record_of(kind), field.name: [{}]})
    assert not schema.is_valid({name: value for name, value in record_of(kind).items() if name != "type"})
    assert not schema.is_valid({**record_of(kind), "unheard_of": 1})
    assert not schema.is_valid({**record_of(kind), "type": "Other"})
    assert not schema.is_valid({**record_of(kind), "v": 2})
    assert not schema.is_valid({**record_of(kind), "id": "a\x1bb"})
    assert not schema.is_valid({**record_of(kind), "id": "x" * 513})


@pytest.mark.parametrize("kind", EVENT_TYPES, ids=NAMES)
def test_schemas_state_time_units_defaults_and_required_fields(kind: type[Event]) -> None:
    schema = published(kind.__name__)
    required = {"type"}
    for field in msgspec.structs.fields(kind):
        stated = schema["properties"][field.name]
        if field.name.endswith("_at"):
            assert (stated if "type" in stated else stated["anyOf"][0])["type"] == "integer"
            assert "ns since 1970-01-01, UTC" in stated["description"]
        if field.required:
            required.add(field.name)
            assert "default" not in stated
        else:
            default = {} if field.default_factory is dict else field.default
            assert stated["default"] == json.loads(msgspec.json.encode(default))
    assert set(schema["required"]) == required
    assert set(schema["properties"]) == {"type", *(field.name for field in msgspec.structs.fields(kind))}
