"""What is fuzzed: every decoder, with a second reader where there is one."""

import json
from collections.abc import Callable, Mapping
from typing import Final

from roost.chassis.packet_sizes import packet_size
from roost.chassis.received_message import ReceivedMessage
from roost.coordinator.adapters.message_decoding import MessageDecoder as CoordinatorDecode
from roost.coordinator.adapters.message_decoding import _extract_round_id
from roost.images.errors import ImageError
from roost.images.manifest import read_manifest
from roost.manager.adapters.message_decoding import decode as manager_decode
from roost.manager.core.bindings.forwarding import forwarded_copy
from roost.manager.core.bindings.launch_expansion import expand_launch_message, read_launch_message
from roost.manager.core.bindings.model import BindingProblem, InvalidBindingsError
from roost.manager.core.bindings.parser import read_binding
from roost.manager.core.bindings.validation import check
from roost.model_server.adapters.model_files import _parse_submission
from roost.proplet.adapters.message_decoding import decode as proplet_decode
from roost.proplet.guest.output_capture import parse_progress_line
from roost.protocol.round.formats.model import digest, parse_model
from roost.protocol.round.formats.update import parse_update
from roost.protocol.round.topics import TOPICS as ROUND_TOPICS
from roost.protocol.task.report import Report, ReportStatus
from roost.protocol.task.topics import TOPICS as TASK_TOPICS
from roost.wire.blob import TOPICS as BLOB_TOPICS
from roost.wire.json import dump_compact, read_object
from roost.wire.refusal import RejectedError
from roost.wire.service_messages import TOPICS as SERVICE_TOPICS

from . import oracle, samples

_KINDS: Final = tuple(samples.MESSAGES)
_ROWS: Final = (*TASK_TOPICS, *ROUND_TOPICS, *BLOB_TOPICS, *SERVICE_TOPICS)
_TOPICS: Final = (
    *("fl/rounds/start", "fl/models/index", "fl/models/rollback", "fl/experiments/start"),
    *("fl/experiments/e/stop", "tasks/r:a/state", "proplets/p/presence", "proplets/p/telemetry"),
    *("proplets/p/tasks/t/report", "proplets/p/tasks/t/start", "proplets/p/tasks/t/stop"),
    *("tasks/launch", "tasks/t/cancel", "workloads/reload", "fl/models/adopt"),
)
_BINDING: Final = b"""\
[[launch]]
topic = "jobs/+"
key = "{id}"
for_each = "devices"
[launch.defaults]
"a.b" = "x"
[launch.task]
image = "{image}"
args = ["{each}", "{a.b}", "{{}}"]
deadline_s = "{time}"
[launch.task.env]
ALL = "{options}"
"""
_RULE: Final = check([read_binding("jobs.toml", _BINDING)]).launches[0]


def message(data: bytes) -> None:
    """Decode a message of the kind that the first byte says, against its published schema."""
    kind, payload = _KINDS[(data[0] if data else 0) % len(_KINDS)], data[1:]
    expected = oracle.message(kind.__name__, payload)
    try:
        found = kind.decode(payload)
    except RejectedError:
        assert expected is not True, "an honest message was refused"
        return
    assert expected is not False, "a message was accepted that its schema does not allow"
    assert kind.decode(found.encode()) == found


def received(data: bytes) -> None:
    """Decode a message on the topic that the first byte says, by whoever reads it."""
    topic, payload = _TOPICS[(data[0] if data else 0) % len(_TOPICS)], data[1:]
    arrived = ReceivedMessage(topic, payload)
    for decode in (manager_decode, proplet_decode, _coordinator):
        try:
            decode(arrived, 1.0)
        except RejectedError:
            continue


_coordinator: Final = CoordinatorDecode(None)  # type: ignore[arg-type] - no update comes here


def update(data: bytes) -> None:
    """Read an update, against the reference library of safetensors."""
    try:
        found = parse_update(data)
    except RejectedError:
        return
    said = oracle.content(data)
    arrays = oracle.tensors(said["update"])
    assert arrays is not None
    assert found.num_samples == said["num_samples"]
    assert [each.name for each in found.layout.entries] == sorted(arrays)


def model(data: bytes) -> None:
    """Read a model as coordinator and model server do."""
    try:
        found = parse_model(data)
        _, _, examined = _parse_submission(data)
    except RejectedError:
        return
    assert digest(found.tensors) == examined
    if found.form == "safetensors":
        expected = oracle.tensors(data)
        assert expected is not None
        assert digest(expected) == examined


def launch(data: bytes) -> None:
    """Read a launching message and fill a binding's templates from it."""
    try:
        found = read_object(data)
        assert read_object(dump_compact(found).encode()) == found
        for request in expand_launch_message(_RULE, read_launch_message(_RULE, data)):
            assert request.task_id.startswith(f"{found['id']}:")
    except RejectedError:
        return


def binding(data: bytes) -> None:
    """Read a binding file and check it."""
    problems: tuple[BindingProblem, ...] = ()
    try:
        check([read_binding("file.toml", data)])
    except InvalidBindingsError as error:
        problems = error.problems
    assert all(problem.line > 0 for problem in problems)


def topic(data: bytes) -> None:
    """Match a topic with every row; what matches can be made again."""
    text = data.decode(errors="replace")
    for row in _ROWS:
        ids = row.match(text)
        if ids is not None:
            assert row.format(**ids) == text


def manifest(data: bytes) -> None:
    """Read what a registry says an image is."""
    try:
        found = read_manifest(data, "url", 1000).layer
    except ImageError:
        return
    assert len(found.sha256) == 64
    assert 0 <= found.size <= 1000


def output(data: bytes) -> None:
    """Look for progress in what a guest prints; what is found can be reported."""
    found = parse_progress_line(data)
    if found is not None:
        report = Report(attempt=1, boot_id="b", status=ReportStatus.PROGRESS, progress=found)
        assert Report.decode(report.encode()) == report


def start(data: bytes) -> None:
    """Look for the id of a start that cannot be read."""
    found = _extract_round_id(data)
    assert found is None or len(found) <= 200


def properties(data: bytes) -> None:
    """Encode the properties of a forwarded message."""
    text = data.decode(errors="replace")[:60_000]
    user = ((text[:100], text), ("source-topic", text))
    came = ReceivedMessage("a/b", data, content_type=text, properties=user, correlation=data)
    assert packet_size("", forwarded_copy(came, "all")) > len(data)


TARGETS: Final[Mapping[str, Callable[[bytes], None]]] = {
    each.__name__: each
    for each in (
        message, received, update, model, launch, binding, topic, manifest, output, start,
        properties,
    )
}  # fmt: skip


def seeds() -> Mapping[str, list[bytes]]:
    """Return the honest inputs from which fuzzing begins."""
    kinds = [bytes([n]) + samples.text(kind) for n, kind in enumerate(_KINDS)]
    layer = {"mediaType": "application/wasm", "digest": f"sha256:{samples.SHA}", "size": 100}
    job = {
        "id": "j",
        "devices": ["a", "b"],
        "image": samples.IMAGE,
        "time": 60,
        "options": {"x": 0.1},
    }
    return {
        "message": kinds,
        "received": [bytes([n % len(_TOPICS)]) + each[1:] for n, each in enumerate(kinds)],
        "update": samples.updates(),
        "model": [samples.MODEL, samples.JSON_MODEL],
        "launch": [json.dumps(job).encode()],
        "binding": [_BINDING],
        "topic": [b"fl/rounds/r/updates/p", b"blobs/o/" + samples.SHA.encode() + b"/7"],
        "manifest": [json.dumps({"layers": [layer]}).encode()],
        "output": [b'{"epoch":1,"loss":0.5,"more":[1,{"a":null}]}'],
        "start": [b'{"round_id":"r:0001","k_of_n":NaN}'],
        "properties": [b"text", bytes(200)],
    }
