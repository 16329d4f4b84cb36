"""The proplet's parts fit together: its settings, its core, its performers, its caches."""

import os
from pathlib import Path
from typing import Any

import pytest
from roost.chassis.effects import Publish
from roost.chassis.service import ServiceComponents
from roost.chassis.transfer.blobs import BlobFolder, build_manifest
from roost.proplet import __main__ as proplet
from roost.proplet.__main__ import build, build_presence, main
from roost.proplet.core.effects import Sweep
from roost.proplet.guest.untrusted_dirs import STALE_S
from roost.proplet.settings import PropletSettings
from roost.protocol.task import protocol_versions
from roost.protocol.task.presence import Presence, PresenceStatus

from tests.support.service_wiring import offline_context


def build_proplet(folder: Path, **more: Any) -> ServiceComponents:
    """Return the components of a proplet with this state folder."""
    settings = PropletSettings(proplet_id="p1", state_dir=folder, **more)
    return build(settings, build_presence(settings, "boot"), offline_context(settings))


def test_every_effect_has_a_performer_and_every_request_a_subscription(tmp_path: Path) -> None:
    """WIRE-007."""
    wiring = build_proplet(tmp_path)
    assert set(wiring.performers) == set(wiring.core.effects)
    orders = {
        *(f"proplets/p1/tasks/+/{order}" for order in ("start", "stop", "resend")),
        "proplets/p1/drain",
    }
    assert set(wiring.request_filters) == orders
    assert set(wiring.subscriptions) == orders | {"proplets/p1/presence"}
    # Telemetry, programs, logs, sums and their keys, the egress log, failed tasks, services, and
    # the owner's requests, status and alerts.
    assert len(wiring.background) == 22


def test_newest_large_input_stays_cached_across_restarts(tmp_path: Path) -> None:
    """BLOB-017."""
    settings = PropletSettings(proplet_id="p1", state_dir=tmp_path / "state")
    before, after = offline_context(settings), offline_context(settings)
    for context in (before, after):
        build(settings, build_presence(settings, "boot"), context)
    (tmp_path / "input").write_text("content")
    manifest = build_manifest("owner", tmp_path / "input")
    before.fetcher.last.keep_only(manifest, tmp_path / "input")
    assert after.fetcher.until(lambda: False).fetch_bytes(manifest, 0.01) == b"content"


@pytest.mark.parametrize("slots", [1, 4])
def test_worker_pool_has_two_threads_more_than_run_slots(tmp_path: Path, slots: int) -> None:
    """Stops and sweeps need a free thread while every slot is busy (TASK-032)."""
    wiring = build_proplet(tmp_path, slots=slots)
    assert wiring.workers >= slots + 2


def test_presence_lists_supported_protocol_versions(tmp_path: Path) -> None:
    """Otherwise the manager would assume the first protocol version (TASK-100)."""
    settings = PropletSettings(proplet_id="p1", state_dir=tmp_path)
    assert build_presence(settings, "boot").protocols == protocol_versions.supported_protocols()


def test_sweep_keeps_attempts_created_after_startup(tmp_path: Path) -> None:
    """TASK-080."""
    old, new = (tmp_path / "tasks" / name / "1" for name in ("old", "new"))
    old.mkdir(parents=True)
    wiring = build_proplet(tmp_path)
    new.mkdir(parents=True)
    wiring.performers[Sweep](Sweep(()))
    assert not old.exists()
    assert new.exists()


@pytest.mark.parametrize("shared", [False, True])
def test_startup_removes_partial_downloads_unless_recent_and_shared(
    tmp_path: Path, *, shared: bool
) -> None:
    """TASK-080, IMAGE-013."""
    folder = tmp_path / ("shared" if shared else "images")
    left = [folder / "fetch-young", folder / "fetch-old", folder / "modules/compile-young"]
    for path in left:
        path.mkdir(parents=True)
    os.utime(left[1], (left[0].stat().st_mtime - 2 * STALE_S,) * 2)
    build_proplet(tmp_path, **({"images_dir": folder} if shared else {}))
    assert [path.exists() for path in left] == [shared, False, shared]


def test_last_will_is_an_offline_presence_with_a_fresh_boot_id(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """TASK-023."""
    served: dict[str, Any] = {}

    def serve(name: str, settings: PropletSettings, _build: Any, **more: Any) -> int:
        served.update(more, name=name, settings=settings)
        return 0

    monkeypatch.setenv("ROOST_PROPLET_ID", "p1")
    monkeypatch.setenv("ROOST_STATE_DIR", str(tmp_path))
    monkeypatch.setattr(proplet, "serve", serve)
    assert main() == 0
    will = served["will"]
    assert isinstance(will, Publish)
    first = Presence.decode(will.payload)
    assert (first.proplet_id, first.status) == ("p1", PresenceStatus.OFFLINE)
    assert served["client_id"] == "p1"
    main()
    assert Presence.decode(served["will"].payload).boot_id != first.boot_id, "TASK-027"


def test_device_credentials_folder_is_hidden_from_programs(tmp_path: Path) -> None:
    """`roost device join` stores the password beside the state folder (PROG-031)."""
    settings = PropletSettings(
        proplet_id="p1", state_dir=tmp_path / "board/state", data_dir=tmp_path / "board/data"
    )
    (tmp_path / "board").mkdir()
    assert tmp_path / "board" not in proplet.create_program_runtime(settings).hidden
    (tmp_path / "board/proplet.env").touch()
    assert tmp_path / "board" in proplet.create_program_runtime(settings).hidden


@pytest.mark.parametrize("name", ["blobs", "/dev/null"])
def test_blob_folder_is_hidden_from_programs_only_if_a_directory(tmp_path: Path, name: str) -> None:
    """Regression: bubblewrap failed until the first blob had created the folder."""
    blobs = tmp_path / name
    BlobFolder(blobs)
    settings = PropletSettings(proplet_id="p1", state_dir=tmp_path / "state", blobs_dir=blobs)
    assert (blobs in proplet.create_program_runtime(settings).hidden) is (name == "blobs")


@pytest.mark.parametrize("folder", ["/", "/etc"])
def test_programs_file_folder_is_hidden_unless_a_system_folder(tmp_path: Path, folder: str) -> None:
    """PROG-031."""
    own = tmp_path / "own"
    files = (Path(folder, "programs.toml"), own / "programs.toml")
    settings = PropletSettings(proplet_id="p1", state_dir=tmp_path / "state", programs=files)
    assert proplet.create_program_runtime(settings).hidden == (own, tmp_path / "state")
