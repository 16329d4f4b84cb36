"""Serialization of states and effects for the store.

A core's decision is serialized and parsed back before it is applied. A state that cannot be stored,
or could not be loaded at the next start, therefore fails one event instead of the whole service.
Of a state that replaces an earlier one, only the fields that changed are parsed back.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import chain
from math import isfinite
from typing import Any, Final, NamedTuple, TypeAlias

from pydantic import TypeAdapter
from roost.chassis.core import Key
from roost.chassis.effects import ClearTimer, Publish, SetTimer
from roost.chassis.errors import SerializationError
from roost.chassis.mqtt.packets import publish_properties
from roost.chassis.storage.changed_fields import check_changed_fields
from roost.wire.topic_syntax import find_mqtt_string_error, find_topic_error, has_wildcard

PUBLISH: Final = "Publish"
_MAX_PAYLOAD: Final = 268_435_455 - 65_536  # MQTT 5.0, section 2.1.4, minus room for headers
_ADAPTERS: Final[dict[type[Any], TypeAdapter[Any]]] = {}


class SerializedState(bytes):
    """A serialized state."""


class CheckedState(NamedTuple):
    """A state that is known to be storable. Only its last version in a batch is serialized."""

    adapter: TypeAdapter[Any]
    state: Any

    def serialize(self) -> SerializedState:
        """Serialize the state."""
        return SerializedState(self.adapter.dump_json(self.state))


StorableState: TypeAlias = SerializedState | CheckedState


@dataclass(frozen=True, slots=True)
class OutboxRow:
    """An outbox entry: the effect's class name, its JSON and, for a publish, the payload."""

    kind: str
    body: bytes
    payload: bytes = b""


class Serializer:
    """The serializer for one service's states and effects."""

    def __init__(self, kinds: Mapping[str, type[Any]], effects: Iterable[type[Any]]) -> None:
        """Register the state type of each kind, and the service's own effect types."""
        self._types = kinds
        self._effects = {type_.__name__: type_ for type_ in effects}

    @property
    def kinds(self) -> list[str]:
        """The registered state kinds."""
        return list(self._types)

    def dump_state(self, key: Key, state: Any) -> SerializedState:
        """Serialize a state.

        Raises:
            SerializationError: If the state cannot be serialized or parsed back.
        """
        kind, id_ = key
        try:
            id_.encode()
            body = SerializedState(_adapter(self._types[kind]).dump_json(state))
            self.load_state(kind, body)
        except Exception as error:  # A decision may hold any untrusted input.
            raise _unserializable(state, error) from error
        return body

    def check_state(self, key: Key, state: Any, before: Any) -> StorableState:
        """Check that a state can be stored and loaded, postponing its serialization if possible.

        Args:
            key: The state's kind and id.
            state: The new state.
            before: The stored or checked state that it replaces, or None if that is unknown.

        Raises:
            SerializationError: If the state cannot be serialized or parsed back.
        """
        kind = key[0]
        try:
            if before is not None and check_changed_fields(self._types[kind], state, before):
                return CheckedState(_adapter(self._types[kind]), state)
        except Exception as error:
            raise _unserializable(state, error) from error
        return self.dump_state(key, state)

    def dump_effect(self, effect: Any) -> OutboxRow | None:
        """Validate an effect and serialize it for the outbox; None if it is not to be stored.

        Raises:
            SerializationError: If the effect cannot be stored, sent or scheduled.
        """
        try:
            return self._dump_effect(effect)
        except Exception as error:
            raise _unserializable(effect, error) from error

    def _dump_effect(self, effect: Any) -> OutboxRow | None:
        match effect:
            case Publish():
                _check_publish(effect)
                return dump_publish(effect) if effect.durable else None
            case SetTimer(key=key, at=at):
                key.encode()
                if not isfinite(at):
                    raise ValueError(f"the timer's due time must be finite, got {at}")
                return None
            case ClearTimer(key=key):
                key.encode()
                return None
            case _:
                name = type(effect).__name__
                row = OutboxRow(name, _adapter(self._effects[name]).dump_json(effect))
                self.load_effect(row)
                return row

    def load_state(self, kind: str, body: bytes) -> Any:
        """Deserialize a state.

        Raises:
            ValueError: If the body is invalid.
        """
        return _adapter(self._types[kind]).validate_json(body)

    def load_effect(self, row: OutboxRow) -> Any:
        """Deserialize an effect.

        Raises:
            KeyError: If the service has no effect class of that name.
            ValueError: If the row is invalid.
        """
        if row.kind == PUBLISH:
            return load_publish(row)
        return _adapter(self._effects[row.kind]).validate_json(row.body)


def _unserializable(value: object, error: Exception) -> SerializationError:
    return SerializationError(f"cannot serialize {type(value).__name__}: {error!r:.300}")


def _check_publish(message: Publish) -> None:
    """Reject an outgoing message that would crash the process or drop every new connection."""
    problem = find_topic_error(message.topic)
    if problem is None and (message.content_type or message.properties):
        texts = chain([message.content_type or ""], *message.properties)
        problem = next(filter(None, map(find_mqtt_string_error, texts)), None)
    if problem is None and has_wildcard(message.topic):
        problem = "the topic contains a wildcard"
    if problem is None and len(message.payload) > _MAX_PAYLOAD:
        problem = f"the payload is too large ({len(message.payload)} bytes)"
    if problem is not None:
        raise ValueError(f"{message.topic[:100]!a}: {problem}")
    publish_properties(message)


def dump_publish(message: Publish) -> OutboxRow:
    """Serialize a ``Publish`` effect as a row of the stored outbox."""
    body = {
        "topic": message.topic,
        "retain": message.retain,
        "expiry_s": message.expiry_s,
        "content_type": message.content_type,
        "correlation": None if message.correlation is None else message.correlation.hex(),
        "properties": message.properties,
    }
    if message.tell is not None:
        body["tell"] = message.tell
    return OutboxRow(PUBLISH, json.dumps(body).encode(), message.payload)


def load_publish(row: OutboxRow, expiry_s: float | None = None) -> Publish:
    """Load a ``Publish`` effect from an outbox row, with ``expiry_s`` as its expiry if given."""
    fields = json.loads(row.body)
    correlation = fields.pop("correlation")
    properties = tuple((name, value) for name, value in fields.pop("properties"))
    if expiry_s is not None:
        fields["expiry_s"] = expiry_s
    return Publish(
        payload=row.payload,
        correlation=None if correlation is None else bytes.fromhex(correlation),
        properties=properties,
        **fields,
    )


def _adapter(type_: type[Any]) -> TypeAdapter[Any]:
    """Return the cached pydantic adapter for a type. Building one takes milliseconds.

    It is built on first use, because a service uses few of its types in most runs.
    """
    if type_ not in _ADAPTERS:
        _ADAPTERS[type_] = TypeAdapter(type_)
    return _ADAPTERS[type_]
