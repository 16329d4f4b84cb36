"""The problems that an assembler has observed, in words that stay on the device (TABLE-060)."""

import json
import os
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from roost.protocol.task.problem_codes import ProblemCode
from roost.tables.collecting.assembler import Assembler
from roost.tables.collecting.clock_watch import ARRIVAL, Disagreement, Stamp
from roost.tables.collecting.sample_declaration import TopicLabel
from roost.tables.collecting.sensor_wildcards import WILDCARD
from roost.tables.collecting.time_zones import name_zone
from roost.tables.mappings.stored_mapping import mapping_file
from roost.updater import SETTINGS_FILE_NAME
from roost.wire.name_lists import quote_names

_HOLD: Final = '"applies_to": "next" and "wait_s": 604800'


class LocalProblem(NamedTuple):
    """A collection's problem for its owner. The text and the fix may name topics and fields."""

    code: str
    text: str
    fix: str


def format_command(folder: Path, *options: str) -> str:
    """Return the command that changes the collection into the dataset in `folder`."""
    root, device = folder.absolute().parent.parent, list[str]()
    if os.path.exists(root / SETTINGS_FILE_NAME):  # noqa: PTH110 - never raises
        device = ["--dir", str(root)]
    elif root.parent.name == "proplets":
        device = ["--on", root.name]
    return shlex.join(["roost", "data", "collect", "--dataset", folder.name, *device, *options])


def find_feed_problems(
    assembler: Assembler, folder: Path, device_zone: str
) -> Iterator[LocalProblem]:
    """Yield the problems of the dataset in `folder`. Their texts rarely change."""
    declaration, watch, file = assembler.declaration, assembler.watch, mapping_file(folder)
    if assembler.holds_values and (disagreement := assembler.clocks.find_disagreement(device_zone)):
        yield _explain_clocks(assembler, disagreement, folder, device_zone)
    if ambiguous := watch.ambiguous_sensors:
        user, topics = next(iter(ambiguous.items()))
        is_one_read = any(WILDCARD in pattern for pattern in declaration.patterns)
        yield LocalProblem(
            ProblemCode.SENSORS_AMBIGUOUS.value,
            f"several sensors match the topic of the {user}: {quote_names(topics)}; "
            + ("a * reads only the first" if is_one_read else "their values are mixed"),
            f'In {file}, set that "topic" to one of them'
            + '. If each message is a complete row, set "hold_s" to 0 instead' * (not is_one_read),
        )
    if (
        isinstance(label := declaration.label, TopicLabel)
        and watch.lacks_labels
        and declaration.store
    ):
        if label.applies_to == "next":
            fix = f'Check that its sensor reports, or raise the label\'s "wait_s" in {file}'
        else:
            key = next((key for key in ("id", "time", "delay_s") if getattr(label, key)), "")
            change = f'replace "{key}" with' if key else "set"
            fix = (
                "First check that the labels still arrive. "
                f"If the label reports only changes, {change} {_HOLD} in the label in {file}. If "
                'it reports only faults, set its "default". If it is late, raise its "wait_s"'
            )
        text = f"most samples get no label from {label.topic}, so they are not stored"
        yield LocalProblem(ProblemCode.LABELS_MISSING.value, text, fix)
    if texts := [name for name in watch.texts if not declaration.inputs[name].free_text]:
        options = [part for name in texts for part in ("--leave-out", name)]
        yield LocalProblem(
            ProblemCode.FREE_TEXT_INPUT.value,
            f"free text in {quote_names(texts)} can reach the server as a model's categories",
            f"Run `{format_command(folder, *options)}`, which keeps the rows, and train a new "
            f'model. To keep such an input, add "free_text": true to it in {file}',
        )


def _explain_clocks(
    assembler: Assembler, disagreement: Disagreement, folder: Path, device_zone: str
) -> LocalProblem:
    topic, other, offset_s, at = disagreement
    declaration, zone = assembler.declaration, name_zone(offset_s, at, device_zone)
    zoneless = [
        stamp for stamp in assembler.clocks.stamps.values() if Stamp(*stamp).zone is not None
    ]
    if len(zoneless) == 1 and not declaration.zones:
        key = f'"zone": "{zone}"'
    else:
        others = {key: name for key, name in declaration.zones.items() if key != topic}
        key = '"zones": ' + json.dumps({topic: zone} | others, ensure_ascii=False)
    reference = "this device's clock" if other == ARRIVAL else f"those on {other}"
    return LocalProblem(
        ProblemCode.CLOCKS_DISAGREE.value,
        f"the times on {topic} have no zone, and read as {declaration.zone_of(topic) or 'UTC'} "
        f"they disagree with {reference}, so samples get wrong labels or values",
        f'Set {key} under "samples" in {mapping_file(folder)}, if that is the sensor\'s time zone. '
        f"Then delete the affected rows with `{format_command(folder, '--drop-last', 'N')}`",
    )
