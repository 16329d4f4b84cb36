"""What an older Roost stored can still be read, in every field of every kind, or is migrated."""

import json
import re
import sys
from dataclasses import dataclass, make_dataclass
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any, Literal

import pytest
from annotated_types import Le
from hypothesis import given
from hypothesis import strategies as st
from pydantic import TypeAdapter
from roost.chassis.core import migrations_of
from roost.chassis.storage.store import Store
from roost.site.store.migrations import MIGRATIONS

from tests.support.releases import call_in_release
from tests.system.faults.processes import PROPLETS, SERVICES

from .shapes import FILE, STATES, WIDER, cores, incompatibilities, shapes
from .snapshots import restore

KEPT = sorted(STATES.iterdir(), key=lambda folder: int(folder.name))
RELEASED = Path(__file__).with_name("released_shapes")
SCHEMAS = {folder.name: folder / FILE for folder in KEPT} | {
    file.stem: file for file in sorted(RELEASED.glob("*.json"))
}


def write_recording(release: str) -> None:
    """Record a release's schemas, which have the fields added since the last recorded site."""
    RELEASED.mkdir(exist_ok=True)
    with (RELEASED / f"{release}.json").open("x", encoding="utf-8") as file:
        print(json.dumps(shapes(), sort_keys=True, separators=(",", ":")), file=file)


@pytest.mark.parametrize("file", SCHEMAS.values(), ids=SCHEMAS)
def test_recorded_schemas_are_compatible_or_migrated(file: Path) -> None:
    """Fix: give new fields a default, or add a `Migration` and record the site anew (WIRE-045)."""
    before, now = json.loads(file.read_text(encoding="utf-8")), shapes()
    for service, old in before.items():
        new = now[service]
        migrations = migrations_of(cores()[service])[old["version"] - 1 :]
        for table in ("states", "effects"):
            for kind, schema in old[table].items():
                if any(kind in getattr(migration, table) for migration in migrations):
                    continue  # its migrations are tried on the recorded site
                assert kind in new[table], f"{service}: {table} of kind {kind} would be damaged"
                problems = list(incompatibilities(schema, new[table][kind]))
                assert problems == [], f"{service}, {kind}"


@pytest.mark.parametrize("service", SERVICES)
@pytest.mark.parametrize("folder", KEPT, ids=lambda path: path.name)
def test_recorded_state_file_loads_and_is_migrated_once(
    folder: Path, service: str, tmp_path: Path
) -> None:
    """WIRE-041, WIRE-045."""
    kept = json.loads((folder / "site.json").read_text(encoding="utf-8"))
    restore(kept[service], tmp_path)
    core = cores()["proplet" if service in PROPLETS else service]
    found = []
    for _ in range(2):
        path = tmp_path / "state.sqlite"
        store = Store(path, core.kinds, core.effects, migrations_of(core))
        found.append((list(store.load_states()), store.outbox(), store.timers()))
        store.close()
    assert found[0] == found[1]
    assert found[0][0]


def test_round_migration_keeps_every_field_of_the_last_flat_round() -> None:
    """Each field of a round of 0.5.0 moves to a field that today's `Round` has."""
    released = json.loads((RELEASED / "f58996fd.json").read_text(encoding="utf-8"))
    names = released["coordinator"]["states"]["round"]["properties"]
    migrate = migrations_of(cores()["coordinator"])[1].states["round"]
    today = shapes()["coordinator"]["states"]["round"]

    found = []
    for name, value in migrate({name: name for name in names}).items():
        schema = today["properties"][name]
        if isinstance(value, dict):
            assert set(value) <= set(today["$defs"][schema["$ref"].split("/")[-1]]["properties"])
        found += value.values() if isinstance(value, dict) else [value]
    assert sorted(found) == sorted(names)


def test_newest_recording_has_the_current_schema_versions() -> None:
    newest = json.loads((KEPT[-1] / FILE).read_text(encoding="utf-8"))
    versions = {service: each["version"] for service, each in shapes().items()}
    assert {service: each["version"] for service, each in newest.items()} == versions


def test_restore_lists_every_migration() -> None:
    """Otherwise a restore would mistake a current state for that of a newer release.

    UPKEEP-005.
    """
    folders = {"proplet": "proplets"}
    for service, core in cores().items():
        known = MIGRATIONS.get(folders.get(service, service), ())
        assert tuple(known) == tuple(migrations_of(core)), service


class Before(StrEnum):
    """Values as they were."""

    A, B = "a", "b"


class More(StrEnum):
    """One more."""

    A, B, C = "a", "b", "c"


class Fewer(StrEnum):
    """One less."""

    A = "a"


@dataclass(frozen=True)
class Inner:
    """A part."""

    x: int


@dataclass(frozen=True)
class Renamed:
    """The part with its field renamed."""

    y: int = 0


def schema(**fields: Any) -> Any:
    """Return the schema of a dataclass; a pair is a type and a default."""
    pairs = [
        (name, *(each if isinstance(each, tuple) else (each,))) for name, each in fields.items()
    ]
    return TypeAdapter(make_dataclass("Made", pairs, kw_only=True)).json_schema()


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (int, int), (int, float), (int, int | None), (str, str | int), (Before, More),
        (Before, str), (tuple[Before, ...], tuple[More, ...]), (dict[str, int], dict[str, float]),
        (Inner | None, Inner | None), (tuple[str, int], tuple[str, float]),
        (Annotated[int, Le(5)], Annotated[int, Le(6)]), (Annotated[int, Le(5)], int),
        (Literal["a"], Literal["a", "b"]), (int, Any),
    ],
)  # fmt: skip
def test_widened_type_or_new_field_with_a_default_is_compatible(old: Any, new: Any) -> None:
    assert list(incompatibilities(schema(a=old), schema(a=new, b=(int, 0)))) == []


@pytest.mark.parametrize(
    ("old", "new", "why"),
    [
        (int, str, ".a: was integer, is string"),
        (float, int, ".a: was number, is integer"),
        (int | None, int, ".a: was null, is integer"),
        (Before, Fewer, ".a: b is no value any more"),
        (tuple[Before, ...], tuple[Fewer, ...], ".a[]: b is no value any more"),
        (dict[str, int], dict[str, str], ".a[]: was integer, is string"),
        (Inner, Renamed, ".a.x: would be lost"),
        (Inner | None, Renamed | None, ".a.x: would be lost"),
        (tuple[str, int], tuple[str, str], ".a[1]: was integer, is string"),
        (tuple[str, int], tuple[str], ".a: had 2 items, has 1"),
        (int, Annotated[int, Le(5)], ".a: maximum is 5, was none"),
        (Annotated[int, Le(5)], Annotated[int, Le(4)], ".a: maximum is 4, was 5"),
    ],
)  # fmt: skip
def test_narrowed_or_changed_type_is_incompatible(old: Any, new: Any, why: str) -> None:
    assert why in list(incompatibilities(schema(a=old), schema(a=new)))


@given(st.data())
def test_widened_pattern_matches_all_previously_valid_values(data: st.DataObject) -> None:
    earlier = data.draw(st.sampled_from(sorted(WIDER)))
    text = data.draw(st.from_regex(earlier, fullmatch=True))
    for wider in WIDER[earlier]:
        assert re.fullmatch(wider, text), (wider, text)


def test_new_required_field_or_removed_field_is_incompatible() -> None:
    assert list(incompatibilities(schema(a=int), schema(a=int, b=int))) == [
        ".b: is new and has no default"
    ]
    assert list(incompatibilities(schema(a=int), schema(b=(int, 0)))) == [".a: would be lost"]


if __name__ == "__main__":
    call_in_release(sys.argv[1], __spec__.name, "write_recording")
