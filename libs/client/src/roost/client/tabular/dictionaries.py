"""Publishing and fetching data dictionaries, and reporting which devices conform to them.

The model server stores a dictionary in the metadata of the model ``NAME_dictionary`` (DICT-003).
"""

import json
import re
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path
from typing import Final

from roost.client.errors import NotFound, RoostError, UsageError, WaitTimeoutError
from roost.client.ids import generate_id
from roost.client.mqtt.connection import BrokerConnection
from roost.client.state.queries import fetch_model_catalog
from roost.protocol.round.messages import ModelLine
from roost.protocol.round.published_dictionaries import DICTIONARY_KEY, DICTIONARY_SUFFIX
from roost.protocol.task.presence import Presence
from roost.tables.dictionary.table_schema import format_table_schema, parse_table_schema
from roost.tables.mappings.stored_mapping import TableMapping, load_mapping
from roost.tables.public_columns import DataDictionary
from roost.wire.name_lists import abbreviate_names
from roost.wire.notes import Note, NoteLike

_NAME: Final = r"[A-Za-z0-9][A-Za-z0-9-]{0,31}"
REFERENCE: Final = re.compile(rf"({_NAME})(?:@([0-9]{{1,9}}))?")
_MAX_BYTES: Final = 700_000
_LENGTH_BYTES: Final = 8


def is_dictionary_model(name: str) -> bool:
    """Return whether a name in the model index is that of a published dictionary."""
    return name.endswith(DICTIONARY_SUFFIX)


def publish_dictionary(
    wire: BrokerConnection, name: str, dictionary: DataDictionary, timeout_s: float
) -> DataDictionary:
    """Publish a dictionary as the next version, unless it equals the latest; return that version.

    Raises:
        RoostError: If the name is invalid, the dictionary is too large, or it is rejected.
    """
    from roost.client.models import create_model, publish_next_version  # noqa: PLC0415 - roost-board has no NumPy

    if not re.fullmatch(_NAME, name):
        raise UsageError(f"invalid dictionary name {name!r}: use up to 32 letters, digits and -")
    dictionary = parse_table_schema(format_table_schema(replace(dictionary, labels_results=True)))
    text = json.dumps(format_table_schema(dictionary), separators=(",", ":"))
    if len(text) > _MAX_BYTES:
        raise UsageError(
            f"the dictionary has {len(text):,} bytes, and the limit is {_MAX_BYTES:,}; remove the "
            "fields that the study does not analyze"
        )
    try:
        latest = fetch_dictionary(wire, name, timeout_s)
    except NotFound:
        latest = None
    if latest is not None and latest == dictionary:
        return latest
    # A model needs at least one tensor.
    model = replace(
        create_model("mlp", [1, 1], seed=0),
        metadata={"architecture": DICTIONARY_KEY, DICTIONARY_KEY: text},
    )
    version = publish_next_version(
        wire, name + DICTIONARY_SUFFIX, model, generate_id(DICTIONARY_KEY), timeout_s
    )
    return replace(dictionary, reference=f"{name}@{version.version}")


def list_dictionaries(wire: BrokerConnection, timeout_s: float) -> dict[str, ModelLine]:
    """Return the versions of each published dictionary by name, with a device's permissions.

    Raises:
        RoostError: If no model server is running.
    """
    try:
        index = fetch_model_catalog(wire, timeout_s)
    except WaitTimeoutError as error:
        raise RoostError("cannot list the dictionaries: no model server responded") from error
    return {
        name.removesuffix(DICTIONARY_SUFFIX): line
        for name, line in sorted(index.models.items())
        if name.endswith(DICTIONARY_SUFFIX)
    }


def fetch_dictionary(wire: BrokerConnection, reference: str, timeout_s: float) -> DataDictionary:
    """Download `NAME@VERSION`, or the latest version of `NAME`, with a device's permissions.

    Raises:
        NotFound: If there is no such dictionary.
        RoostError: If no model server is running, or the model is not a dictionary.
    """
    name, _, wanted = reference.partition("@")
    published = list_dictionaries(wire, timeout_s)
    model = published.get(name)
    versions = [v for v in (model.versions if model else ()) if wanted in ("", str(v.version))]
    if not versions:
        known = ", ".join(f"{other}@{line.latest}" for other, line in published.items())
        raise NotFound(
            f"there is no dictionary {reference!r} (published: {known or 'none'}); the study lead "
            "runs `roost data dictionary publish`"
        )
    content = wire.fetch_prefix(versions[-1].topic, 3 * _MAX_BYTES, timeout_s)
    # The shared parser of safetensors headers needs NumPy, which a device may lack.
    end = _LENGTH_BYTES + int.from_bytes(content[:_LENGTH_BYTES], "little")
    try:
        schema = json.loads(json.loads(content[_LENGTH_BYTES:end])["__metadata__"][DICTIONARY_KEY])
    except (ValueError, LookupError, TypeError, RecursionError) as error:
        raise RoostError(f"{versions[-1].topic} is not a data dictionary") from error
    return replace(parse_table_schema(schema), reference=f"{name}@{versions[-1].version}")


def describe_conformance(presences: Iterable[Presence], mount: str) -> list[NoteLike]:
    """Return a note on the dictionary of each device's table; none if no table has one."""
    devices: dict[str, list[str]] = {}
    for presence in sorted(presences, key=lambda presence: presence.proplet_id):
        if mount in presence.mounts:
            tag = (presence.mount_tags or {}).get(mount, "")
            devices.setdefault(tag, []).append(presence.proplet_id)
    if not any(devices):
        return []
    groups = "; ".join(
        f"{tag or 'none'} on {abbreviate_names(names)}" for tag, names in devices.items()
    )
    if len({tag.rpartition(" ")[2] for tag in devices}) == 1:
        return [f"All tables conform to the data dictionary: {groups}."]
    problem = "the tables do not share one data dictionary, so codes and units may differ"
    fix = "Ask the owners to import again with --dictionary."
    if len({tag.partition("@")[0] for tag in devices if "@" in tag}) == 1 and all(devices):
        fix += " If a version only adds categories, they can use it with --append."
    return [Note.warning(f"{problem}: {groups}. {fix}")]


# Stored: 0.3.0, for mappings without a stored dictionary.
def load_site_mapping(wire: BrokerConnection, dataset: Path, timeout_s: float) -> TableMapping:
    """Return a dataset's mapping, with the dictionary that an earlier release did not store.

    Raises:
        UsageError: If the folder holds no imported table.
    """
    mapping = load_mapping(dataset)
    if not mapping.headings:
        raise UsageError(f"{dataset} is not an imported table; `roost data list` shows them")
    if "@" in mapping.reference and not mapping.dictionary:
        dictionary = fetch_dictionary(wire, mapping.reference, timeout_s)
        mapping.dictionary = format_table_schema(dictionary)
    return mapping
