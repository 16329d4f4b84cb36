"""Recorded stores that hold every field of every service's states and effects.

``python -m tests.upgrade.stored_fields`` records the fields that no recording holds yet, in a new
folder. `tests.upgrade.record_release` records all fields of a release.
"""

import dataclasses
import hashlib
import re
import sqlite3
from collections.abc import Collection, Iterator, Mapping
from contextlib import closing, contextmanager
from functools import cache
from json import dumps
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

from pydantic import BaseModel
from roost.chassis.core import migrations_of
from roost.chassis.effects import Publish
from roost.chassis.objects.index import KINDS as FILE_KINDS
from roost.chassis.storage.serialization import _adapter
from roost.chassis.storage.store import STORE_NAME, Store

from .field_samples import Sampler, class_fields, class_schemas
from .shapes import cores

FOLDER = Path(__file__).with_name("fields")
COMMAND = f"python -m {__spec__.name}"
UNRELEASED = "unreleased-"
"""The prefix of the recordings of fields that were added after the last release."""
STATES, EFFECTS = "entities", "outbox"
PUBLISH = Publish(
    "a/topic", b"\xff\x00", retain=True, expiry_s=60.5, content_type="text/plain",
    correlation=b"\x01", properties=(("name", "value"),), tell="tag",
)  # fmt: skip
"""The effect that all services store, in a format of its own."""
TIMERS = {"timer": 1_800_000_000.5}


class Kind(NamedTuple):
    """A kind of state or a class of effect, in a table of a service's store."""

    service: str
    table: str
    name: str


class Field(NamedTuple):
    """A field, named `Class.field`, that a kind stores at any depth. "" is the kind itself."""

    kind: Kind
    name: str

    def __str__(self) -> str:
        return f"{self.name or 'everything'} in the {self.kind.service}'s {self.kind.name!r}"


@cache
def stored_types() -> dict[Kind, type]:
    """Return the type of everything that today's services store as JSON."""
    types = {}
    for service, core in cores().items():
        for name, type_ in {**core.kinds, **FILE_KINDS}.items():
            types[Kind(service, STATES, str(name))] = type_
        types |= {Kind(service, EFFECTS, type_.__name__): type_ for type_ in core.effects}
    return types


def stored_fields() -> set[Field]:
    """Return today's stored fields, except the constants, which cannot differ from a default."""
    fields = set()
    for kind, type_ in stored_types().items():
        fields.add(Field(kind, ""))
        for schema in class_schemas(_adapter(type_).core_schema):
            for name, field in class_fields(schema).items():
                if len(field.get("schema", {}).get("expected", ())) != 1:
                    fields.add(Field(kind, f"{schema['cls'].__name__}.{name}"))
    return fields


def fields_in_use(kind: Kind, value: object) -> set[Field]:
    """Return the fields of a state or an effect whose values differ from their defaults."""
    return {Field(kind, name) for name in ("", *_names_in_use(value))}


def _names_in_use(value: Any) -> Iterator[str]:
    for name, default in _defaults(type(value)).items():
        if (part := getattr(value, name)) != default:
            yield f"{type(value).__name__}.{name}"
            yield from _names_in_use(part)
    if isinstance(value, Mapping | tuple | list | frozenset | set):
        for part in value.values() if isinstance(value, Mapping) else value:
            yield from _names_in_use(part)


@cache
def _defaults(type_: type) -> dict[str, object]:
    """Return the default of each field of a class. That of a required field equals no value."""
    if issubclass(type_, BaseModel):
        fields = type_.model_fields.items()
        return {name: field.get_default(call_default_factory=True) for name, field in fields}
    if dataclasses.is_dataclass(type_):
        return {
            field.name: field.default_factory()
            if callable(field.default_factory)
            else field.default
            for field in dataclasses.fields(type_)
        }
    return dict.fromkeys(getattr(type_, "_fields", ()), dataclasses.MISSING)


@contextmanager
def open_store(service: str, file: Path) -> Iterator[Store]:
    """Open a service's store as the service does, which migrates it."""
    core = cores()[service]
    kinds = {**core.kinds, **FILE_KINDS}
    with closing(Store(file, kinds, core.effects, migrations_of(core))) as store:
        yield store


@contextmanager
def restore(recording: Path) -> Iterator[Path]:
    """Provide a temporary database file with the content of a recording."""
    with TemporaryDirectory() as folder:
        with closing(sqlite3.connect(file := Path(folder, STORE_NAME))) as database:
            database.executescript(recording.read_text(encoding="utf-8"))
        yield file


def recordings() -> list[Path]:
    """Return the recorded stores, each of which is named after its service."""
    return sorted(FOLDER.glob("*/*.sql"))


def unrecorded_fields() -> list[Field]:
    """Return today's stored fields that have their default in every recording."""
    missing = stored_fields()
    for recording in recordings():
        service = recording.stem
        with restore(recording) as file, open_store(service, file) as store:
            for (name, _), state in store.load_states():
                missing -= fields_in_use(Kind(service, STATES, name), state)
            for effect in (entry.effect for entry in store.outbox()):
                missing -= fields_in_use(Kind(service, EFFECTS, type(effect).__name__), effect)
    return sorted(missing)


def generate_values(kinds: Collection[Kind]) -> Iterator[tuple[Kind, object]]:
    """Yield states and effects that together use every field, variant and enum value of kinds."""
    sampler = Sampler()
    for kind, type_ in stored_types().items():
        if kind in kinds:
            adapter = _adapter(type_)
            for sample in sampler.samples(adapter.core_schema, kind.name):
                yield kind, adapter.validate_json(dumps(sample))


def write_stores(folder: Path, values: list[tuple[Kind, object]], fields: set[Field]) -> None:
    """Record values in their services' stores, if they use all of `fields`."""
    if missing := fields.difference(*(fields_in_use(*value) for value in values)):
        raise SystemExit(
            f"cannot generate a valid value for {', '.join(map(str, sorted(missing)))}; "
            "add one to EXAMPLES in tests/upgrade/field_samples.py"
        )
    folder.mkdir(parents=True)
    for service in sorted({kind.service for kind, _ in values}):
        with TemporaryDirectory() as scratch:
            with open_store(service, file := Path(scratch, STORE_NAME)) as store, store:
                for number, (kind, value) in enumerate(
                    v for v in values if v[0].service == service
                ):
                    if kind.table == STATES:
                        store.put((kind.name, str(number)), value)
                    else:
                        store.add_to_outbox(value)
                store.add_to_outbox(PUBLISH)
                store.save_retained(PUBLISH, 0.0)
                for key, at in TIMERS.items():
                    store.set_timer(key, at)
            (folder / f"{service}.sql").write_text(_dump(file), encoding="utf-8")


def _dump(file: Path) -> str:
    """Return the SQL that recreates a store, with its JSON as text that a search can find."""

    def as_text(blob: re.Match) -> str:
        return "CAST('{}' AS BLOB)".format(bytes.fromhex(blob[1]).decode().replace("'", "''"))

    with closing(sqlite3.connect(file)) as database:
        (version,) = database.execute("PRAGMA user_version").fetchone()
        statements = [*database.iterdump(), f"PRAGMA user_version={version};", ""]
    return re.sub(r"X'(7B[0-9A-F]*)'", as_text, "\n".join(statements))


def write_recording(release: str) -> None:
    """Record every field. The caller has imported the release's code."""
    write_stores(FOLDER / release, list(generate_values(stored_types())), stored_fields())


def record_new_fields() -> None:
    """Record only the states and effects that the unrecorded fields need."""
    if not (fields := unrecorded_fields()):
        print("every stored field has a recording")
        return
    missing, needed = set(fields), []
    for kind, value in generate_values({field.kind for field in fields}):
        if used := missing & fields_in_use(kind, value):
            missing -= used
            needed.append((kind, value))
    # The name follows from the fields, so that the recordings of two branches do not collide.
    folder = FOLDER / (UNRELEASED + hashlib.sha256(str(fields).encode()).hexdigest()[:8])
    write_stores(folder, needed, set(fields))
    print(f"recorded in {folder}:", *fields, sep="\n  ")


if __name__ == "__main__":
    record_new_fields()
