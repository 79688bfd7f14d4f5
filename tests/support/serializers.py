"""Writes records with the serializers of Faust and of Confluent's Schema Registry."""

import json
from typing import Any
from unittest.mock import patch

import faust
import msgspec
from confluent_kafka.schema_registry import RegisteredSchema, Schema, SchemaRegistryClient
from confluent_kafka.schema_registry.json_schema import JSONSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from quorum.schemas.base import Event
from quorum.schemas.codec import encode
from tests.support.architecture.tree import ROOT

SCHEMA_ID = 0x0AFF0A
"""Its bytes contain line breaks, and are not UTF-8."""


def framed(value: Event | str) -> bytes:
    """Serialize a key, or an event under its published schema. Only the registry's answer is invented."""
    schema = '{"type": "string"}'
    plain = value
    if isinstance(value, Event):
        schema = (ROOT / f"docs/schemas/{type(value).__name__}.json").read_text("utf-8")
        plain = json.loads(encode(value))
    client = SchemaRegistryClient.new_client({"url": "mock://"})
    answer = RegisteredSchema(subject="s", version=1, schema_id=SCHEMA_ID, guid=None, schema=Schema(schema, "JSON"))
    with patch.object(client, "register_schema_full_response", return_value=answer):
        serialize: Any = JSONSerializer(schema, client)
        return bytes(serialize(plain, SerializationContext("topic", MessageField.VALUE)))


def faust_record(value: object, /, **changes: object) -> Any:
    """Return an event as nested `faust.Record`s with default options. Fields that are at their default are None."""
    if isinstance(value, tuple):
        return [*map(faust_record, value)]
    if not isinstance(value, msgspec.Struct):
        return value
    written = json.loads(encode(value))
    fields = dict.fromkeys(value.__struct_fields__) | written
    for name, each in msgspec.structs.asdict(value).items():
        if name in written and not isinstance(each, bytes | dict):
            fields[name] = faust_record(each)
    fields |= changes
    body = {"__annotations__": dict.fromkeys(fields, Any), "__module__": __name__}
    return type(type(value).__name__, (faust.Record,), body)(**fields)


def by_faust(event: Event, /, **changes: object) -> bytes:
    """Return what Faust sends for `faust_record`."""
    return bytes(faust_record(event, **changes).dumps(serializer="json"))
