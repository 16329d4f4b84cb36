"""A proplet's stored large transfers continue with this Roost (WIRE-045).

``python -m tests.upgrade.test_large_files 1`` records its files, its task and its idle handover.
"""

import json
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from roost.agent.events import ResendRequested
from roost.agent.task import HeldTask, Phase
from roost.chassis.effects import Publish
from roost.chassis.errors import FetchTimeoutError
from roost.chassis.service import PARTIALS_NAME
from roost.chassis.storage.serialization import Serializer
from roost.chassis.transfer import file_publisher
from roost.chassis.transfer.partial_files import PartialFiles
from roost.proplet.__main__ import build_presence
from roost.proplet.adapters.idle_detection import IdleWatcher
from roost.proplet.core.effects import Sweep
from roost.proplet.core.migrations import TASK
from roost.proplet.heartbeat_schedule import HeartbeatSchedule
from roost.proplet.settings import PropletSettings
from roost.protocol.task.presence import Telemetry
from roost.protocol.task.request import Limits
from roost.wire.blob import Manifest

from tests.proplet.adapters.test_on_demand_outputs import BODY, RULE, SPEC, Device
from tests.proplet.adapters.test_private_data import allow
from tests.support.platforms import linux_only

FOLDER = Path(__file__).parent / "large_files"
SERIALIZER = Serializer({TASK: HeldTask}, ())
PARTIAL_BYTES = 300_001


def record(file: Path, root: Path) -> None:
    """Record a sealed output that is served, and an interrupted download of the same bytes."""
    device = Device(root)
    allow(device.data, RULE)
    manifest = device.send()
    device.server.withdraw(manifest)
    partials = PartialFiles(root / PARTIALS_NAME)
    with suppress(FetchTimeoutError), partials.open(manifest, root / "input") as partial:
        partial.write(BODY[:PARTIAL_BYTES])
        raise FetchTimeoutError("interrupted")
    inodes: dict[int, dict[str, Any]] = {}
    for path in sorted([*root.glob("tasks/**/*"), *root.glob(f"{PARTIALS_NAME}/*")]):
        if path.is_file():
            data = path.read_bytes()
            content = (
                {"body_bytes": len(data)} if BODY.startswith(data) else {"text": data.decode()}
            )
            entry = inodes.setdefault(path.stat().st_ino, {"links": [], **content})
            entry["links"].append(path.relative_to(root).as_posix())
    spec = SPEC.model_copy(update={"limits": Limits(auto=True)})
    task = SERIALIZER.dump_state((TASK, "t:1"), HeldTask("t:1", 1, Phase.QUEUED, 9999.0, spec))
    recording = {
        "manifest": manifest.encode().decode(),
        "files": list(inodes.values()),
        "task": json.loads(task),
        "idle": _write_idle_handover(root),
    }
    file.parent.mkdir(exist_ok=True)
    file.write_text(json.dumps(recording, indent=1).replace(str(root), ".") + "\n")


def _write_idle_handover(root: Path) -> Any:
    settings = PropletSettings(proplet_id="p1", state_dir=root)
    will = Publish("proplets/p1/presence", build_presence(settings, "boot").encode())
    watcher = IdleWatcher(settings, Mock(), bool, lambda: will, Mock(), float)
    handover = json.loads(
        Path(watcher._prepare_idle_command(("127.0.0.1", 1), 0.0)[-1]).read_text()
    )
    return {key: handover[key] for key in ("telemetry", "telemetry_s", "disk")}


@pytest.fixture(params=sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem)
def recording(request: pytest.FixtureRequest, tmp_path: Path) -> Any:
    """Restore a recording's files with their hard links, and return the recording."""
    recorded = json.loads(request.param.read_text())
    for entry in recorded["files"]:
        first, *others = (tmp_path / name for name in entry["links"])
        first.parent.mkdir(parents=True, exist_ok=True)
        first.write_bytes(entry.get("text", "").encode() or BODY[: entry["body_bytes"]])
        for link in others:
            link.hardlink_to(first)
    return recorded


@linux_only  # The recording has Linux's file names.
def test_a_sealed_output_is_served_under_its_recorded_manifest(
    recording: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The output is not hashed again (TASK-243, TASK-246)."""
    monkeypatch.setattr(file_publisher, "build_manifest", Mock(side_effect=AssertionError))
    device = Device(tmp_path)
    allow(device.data, RULE)
    events = device.outputs.sweep(Sweep((("t:1", 1),)), [device.folder])
    assert events == [ResendRequested(0.0, "t:1")]
    manifest = device.send()
    assert manifest == Manifest.decode(recording["manifest"].encode())
    assert device.read(manifest) == BODY
    device.server.withdraw(manifest)


@linux_only  # The recording has Linux's file names.
def test_a_partial_download_is_found(recording: Any, tmp_path: Path) -> None:
    """The download resumes after its last byte (BLOB-026)."""
    manifest = Manifest.decode(recording["manifest"].encode())
    with PartialFiles(tmp_path / PARTIALS_NAME).open(manifest, tmp_path / "input") as partial:
        assert partial.read() == BODY[:PARTIAL_BYTES]


def test_a_task_keeps_its_automatic_limits_and_on_demand_output(recording: Any) -> None:
    """Both fields are read from the stored task (TASK-243, GUEST-038)."""
    spec = SERIALIZER.load_state(TASK, json.dumps(recording["task"]).encode()).spec
    assert (spec.limits.auto, spec.outputs[0].on_demand) == (True, True)


@pytest.mark.parametrize("has_disk", [True, False])
@linux_only
def test_the_idle_process_reads_a_handover(recording: Any, *, has_disk: bool) -> None:
    """The handover of an earlier release has no `disk` (TASK-242)."""
    from roost.proplet.idle.__main__ import publish_telemetry  # noqa: PLC0415 - Linux only

    config, client = recording["idle"], Mock()
    if not has_disk:
        del config["disk"]
    publish_telemetry(client, config, HeartbeatSchedule())
    telemetry = Telemetry.model_validate_json(client.publish.call_args.args[1])
    assert (telemetry.disk_free_mb is not None) == has_disk


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        record(FOLDER / f"{sys.argv[1]}.json", Path(scratch))
