"""Projects and approvals that an earlier release stored stay valid. Recorded files stay."""

import json
from pathlib import Path

import pytest
from roost.client.projects.lock_file import lock_dependencies
from roost.client.projects.requirements import Declaration
from roost.projects.bundle import read_bundle
from roost.projects.dependencies import Dependencies
from roost.proplet.runtimes.program.config import parse_programs_file
from roost.proplet.runtimes.program.project_records import ProjectRecord
from roost.proplet.runtimes.program.project_store import ProjectStore
from roost.proplet.runtimes.program.sandbox_consent import has_script_consent

RECORDED = sorted((Path(__file__).parent / "projects").iterdir())


@pytest.mark.parametrize("state", RECORDED, ids=lambda path: path.name)
def test_approved_project_survives_an_upgrade(state: Path) -> None:
    """PROJ-001: the same project also retains its digest, so it needs no new approval."""
    store = ProjectStore(state)
    (digest,) = store.entries()
    assert [status.state for status in store.statuses()] == ["ready"]
    assert not store.decisions().approval_of(digest, store.records()[digest]).no_sandbox
    decisions = store.decisions().model_dump(mode="json", exclude_defaults=True)
    assert decisions == json.loads(store.decisions_file.read_bytes())
    file = store.bundle_file(digest)
    assert read_bundle(file, digest).encode() == file.read_bytes()


def test_recorded_lock_file_is_used_without_resolving_again() -> None:
    """PROJ-005."""

    def note(text: str) -> None:
        assert "pinning" not in text

    folder = Path(__file__).parent / "project_locks" / "1"
    (pin,) = lock_dependencies(
        folder, Declaration(Dependencies(("six==1.16.0",))), ">=3.11", note
    ).pins
    assert (pin.name, pin.version, bool(pin.hashes)) == ("six", "1.16.0", True)


def test_shown_plan_and_public_seeds_are_read() -> None:
    decisions = ProjectStore(Path(__file__).parent / "projects" / "shown").decisions()
    ((digest, approval),) = decisions.approved.items()
    assert (approval.public_seeds, decisions.shown_plans) == (True, {digest: approval.plan})


def test_stored_wrappers_are_read():
    """PROJ-080, PROJ-086."""
    store = ProjectStore(Path(__file__).parent / "project_wrappers")
    decisions = store.decisions()
    assert json.loads(decisions.encode()) == json.loads(store.decisions_file.read_bytes())
    record = ProjectRecord(name="s", signers=("site",))
    assert [decisions.approval_of(digit * 64, record).wrapper for digit in "abc"] == [
        ("/usr/bin/srun", "--gres=gpu:1"),
        (),
        ("/usr/bin/podman", "run", "cuda"),
    ]


def test_stored_consent_to_run_without_a_sandbox_is_read():
    """PROG-053. A proplet of 0.6.0 installed the project, so its record omits the consent."""
    folder = Path(__file__).parent / "project_consent"
    store, signed = ProjectStore(folder), ProjectRecord(name="s", signers=("site",))
    assert all(store.decisions().approval_of(digit * 64, signed).no_sandbox for digit in "ab")
    assert "not installed" in store.records()["a" * 64].missing_sandbox
    assert [status.state for status in store.statuses()] == ["ready"]
    programs = parse_programs_file("programs.toml", (folder / "programs.toml").read_bytes())
    assert has_script_consent(programs["script"])


def test_a_stored_extension_still_covers_its_datasets():
    decisions = ProjectStore(Path(__file__).parent / "project_extensions").decisions()
    records = (ProjectRecord(name="s", code="c" * 64, datasets=(n,)) for n in ("follow-up", "x"))
    assert [bool(decisions.approval_of("b" * 64, record)) for record in records] == [True, False]
