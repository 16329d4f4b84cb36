"""An owner's history opens whole, and includes the approvals from before it existed."""

import shutil
from pathlib import Path

from roost.site.device.local_proplets import LocalProplet
from roost.site.device.owner_record import FOUND, read_record
from roost.site.device.project_approvals import DeviceProjects

HERE = Path(__file__).parent


def open_device(root: Path) -> LocalProplet:
    return LocalProplet("north", root / "state", root / "data/mounts.toml", (), root / "data")


def test_a_stored_history_matches_its_files(tmp_path: Path) -> None:
    """An entry without a user would mean that this release describes the same files differently."""
    record = read_record(open_device(shutil.copytree(HERE / "decisions/1", tmp_path / "north")))
    assert [(entry.kind, entry.action, entry.user, entry.note) for entry in record] == [
        ("project", "approved", FOUND, None),
        ("project", "rejected", FOUND, None),
        ("signer", "trusted", FOUND, None),
        ("terms", "set", "root", "vote 12"),
        ("project", "withdrawn", "root", "ended"),
    ]


def test_an_earlier_approval_has_its_stored_time_even_after_a_withdrawal(tmp_path: Path) -> None:
    """OWNER-012."""
    shutil.copytree(HERE / "projects/1", tmp_path / "state")
    projects = DeviceProjects(device := open_device(tmp_path))
    ((digest, approval),) = projects.decisions().approved.items()
    before = read_record(device)[0]
    assert (before.action, before.at, before.digest) == (
        "approved",
        approval.at,
        f"sha256:{digest}",
    )
    projects.reject(digest)
    assert read_record(device)[0] == before
