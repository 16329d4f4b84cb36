"""The content of every generated file, by path relative to ``specs/``."""

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from roost.protocol.phone.refusals import PHONE_REFUSALS
from roost.protocol.phone.topics import TOPICS as PHONE_TOPICS
from roost.protocol.round.refusals import ROUND_REFUSALS
from roost.protocol.round.topics import TOPICS as ROUND_TOPICS
from roost.protocol.task.refusals import TASK_REFUSALS
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.wire.blob import TOPICS as BLOB_TOPICS
from roost.wire.refusal import WIRE_REFUSALS
from roost.wire.service_messages import TOPICS as SERVICE_TOPICS

from specs.generate import compatibility
from specs.generate.asyncapi import document
from specs.generate.commands import commands_page
from specs.generate.diagrams import MACHINES, diagram, image, image_path
from specs.generate.field_types import alias_table
from specs.generate.message_tables import MessageTables
from specs.generate.metrics import metrics_page
from specs.generate.pages import fill
from specs.generate.python_api import api_reference
from specs.generate.schemas import as_json, json_schema, messages
from specs.generate.settings import settings_page
from specs.generate.strategies import strategy_table
from specs.generate.tables import refusals_page, topic_table

GENERATED: Final = Path("generated")
REFERENCE: Final = Path("../docs/reference")
API_PAGES: Final = {
    "client api": "client.md",
    "training api": "train.md",
    "simulation api": "simulation.md",
    "strategy api": "strategy-api.md",
}
PAGES: Final = (
    "wire.md",
    "task-protocol.md",
    "round-protocol.md",
    "phone.md",
    "../docs/guides/training/strategies.md",
    "../docs/reference/compatibility.md",
    *(f"../docs/reference/{page}" for page in API_PAGES.values()),
)
ALL_TOPICS: Final = (*BLOB_TOPICS, *SERVICE_TOPICS, *TASK_TOPICS, *ROUND_TOPICS, *PHONE_TOPICS)

MESSAGE_SECTIONS: Final = {
    "messages of blobs": ("wire.md", BLOB_TOPICS),
    "messages of services": ("wire.md", SERVICE_TOPICS),
    "messages of tasks": ("task-protocol.md", TASK_TOPICS),
    "messages of rounds": ("round-protocol.md", ROUND_TOPICS),
    "messages of phones": ("phone.md", PHONE_TOPICS),
}

REFUSALS: Final = (
    ("[any payload](../../specs/wire.md#refusals)", WIRE_REFUSALS),
    ("[tasks](../../specs/task-protocol.md#refusals)", TASK_REFUSALS),
    ("[rounds and models](../../specs/round-protocol.md#refusals)", ROUND_REFUSALS),
    ("[phones](../../specs/phone.md#refusals)", PHONE_REFUSALS),
)


def generated(folder: Path) -> dict[Path, str]:
    """Return the content that each generated file should have.

    Args:
        folder: The ``specs/`` directory.
    """
    files = {
        REFERENCE / "settings.md": settings_page(),
        REFERENCE / "metrics.md": metrics_page(),
        REFERENCE / "error-codes.md": refusals_page(REFUSALS),
        Path("../cli/COMMANDS.md"): commands_page(),
    }
    for name in MACHINES:
        files[image_path(name)] = image(MACHINES[name](), folder / image_path(name))
    for name, message in messages(ALL_TOPICS).items():
        files[GENERATED / "schemas" / f"{name}.json"] = as_json(json_schema(message))
    files[GENERATED / "asyncapi-task.json"] = as_json(
        document(
            "Roost task protocol",
            "Launching, running, watching and cancelling tasks; blobs; service control.",
            (*TASK_TOPICS, *BLOB_TOPICS, *SERVICE_TOPICS),
        )
    )
    files[GENERATED / "asyncapi-round.json"] = as_json(
        document("Roost round protocol", "Rounds, updates, models, experiments.", ROUND_TOPICS)
    )
    files[GENERATED / "asyncapi-phone.json"] = as_json(
        document("Roost phone protocol", "Messages between phones and the bridge.", PHONE_TOPICS)
    )
    parts = all_parts()
    for page in PAGES:
        files[Path(page)] = fill((folder / page).read_text(encoding="utf-8"), parts)
    return files


def all_parts() -> Mapping[str, Callable[[], str]]:
    """Return the generator of each page section, by the name in its marker."""
    tables = MessageTables(MESSAGE_SECTIONS)
    parts: dict[str, Callable[[], str]] = {
        "topics of blobs": partial(topic_table, BLOB_TOPICS),
        "topics of services": partial(topic_table, SERVICE_TOPICS),
        "topics of tasks": partial(topic_table, TASK_TOPICS, {"ProblemList": "wire.md"}),
        "topics of rounds": partial(topic_table, ROUND_TOPICS, {"ProblemList": "wire.md"}),
        "topics of phones": partial(topic_table, PHONE_TOPICS),
        "strategies": strategy_table,
        "features": compatibility.feature_table,
        "feature conflicts": compatibility.conflict_table,
        "feature notes": compatibility.note_table,
        "model types": compatibility.model_type_table,
        "model type conflicts": compatibility.model_type_conflict_table,
        "field types": alias_table,
        **{name: partial(tables.render, name) for name in MESSAGE_SECTIONS},
        **{name: partial(api_reference, page) for name, page in API_PAGES.items()},
    }
    return {**parts, **{f"states of {name}": partial(diagram, name) for name in MACHINES}}
