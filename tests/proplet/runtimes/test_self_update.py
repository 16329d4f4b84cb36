"""A task changes this board's version of Roost: signed, whole, in a quiet moment."""

import io
import subprocess
import threading
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from roost.images.signature import TrustedKey
from roost.proplet.adapters.update_trial import PostUpdateHealthCheck, run_test_task
from roost.proplet.guest import GuestOutcome, ModuleCache, Stopper
from roost.proplet.guest.output_capture import StdioPipes
from roost.proplet.runtimes.interface import RunRequest
from roost.proplet.runtimes.self_update.runtime import SelfUpdate
from roost.proplet.runtimes.signatures import trusted_keys
from roost.protocol.task.release import MARK, OWNER, Package, Release
from roost.protocol.task.report import FailureReason
from roost.site.signing.site_signatures import sign_content
from roost.site.tls import certificates
from roost.updater.launch import LAUNCHED
from roost.updater.record import PendingReleaseSwitch, UpdateFailure, UpdateRecord
from roost.updater.release_store import INSTALLED, ReleaseStore

from tests.proplet.programs import run_request
from tests.support.memory_broker import MemoryTransport
from tests.support.waiting import DEADLINE_S

KIND = "python-3.11 x86_64"


@dataclass
class Board:
    """A board that can change its version; its restart is only counted."""

    folder: Path
    key: ec.EllipticCurvePrivateKey = field(
        default_factory=lambda: ec.generate_private_key(ec.SECP256R1())
    )
    transport: MemoryTransport = field(default_factory=MemoryTransport)
    restarted: threading.Event = field(default_factory=threading.Event)
    printed: threading.Event = field(default_factory=threading.Event)
    busy: list[bool] = field(default_factory=list)
    lines: list[bytes] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.updates = ReleaseStore(self.folder / "updates", self.folder / "state.sqlite")
        self.updates.root.mkdir()
        trusted = TrustedKey(Path("site.pub"), self.key.public_key())
        self.own = SelfUpdate(
            self.updates, KIND, lambda: (trusted,), self.transport,
            lambda: bool(self.busy and self.busy.pop()), self.restarted.set, 1.0,
        )  # fmt: skip

    def release(self, name: str = "0.3.0+new", **files: str) -> Release:
        """A version with one package, offered at the broker."""
        content = io.BytesIO()
        with zipfile.ZipFile(content, "w") as archive:
            for file, text in (files or {"hello": "print('new')"}).items():
                archive.writestr(f"{file}.py", text)
        body = content.getvalue()
        package = Package(name="x", sha256=self.transport.offer(OWNER, body), size=len(body))
        return Release(release=name, builds={KIND: (package,)})

    def order(self, release: Release | None, signer: Any = None, **env: str) -> RunRequest:
        """The task's attempt with its files."""
        run = run_request(self.folder, env=env)
        if release is not None:
            text = release.encode()
            (run.inputs / "release.json").write_bytes(text)
            (run.inputs / "release.sig").write_text(sign_content(signer or self.key, text))

        def take(line: bytes) -> None:
            self.lines.append(line)
            self.printed.set()

        return RunRequest(
            **{
                **{name: getattr(run, name) for name in RunRequest.__slots__},
                "piped": StdioPipes(-1, take),
            }
        )

    @contextmanager
    def running(self, run: RunRequest) -> Iterator[list[GuestOutcome]]:
        """Run the task until the block has ended."""
        stopper, ended = Stopper(), list[GuestOutcome]()
        thread = threading.Thread(target=lambda: ended.append(self.own.run(run, stopper, None)))
        thread.start()
        try:
            yield ended
        finally:
            stopper.stop()
            thread.join(DEADLINE_S)


@pytest.fixture
def board(tmp_path: Path) -> Board:
    """A board."""
    return Board(tmp_path)


def test_new_release_is_installed_and_restart_waits_for_running_tasks(board: Board) -> None:
    """RELEASE-002."""
    board.busy = [True]
    with board.running(board.order(board.release())) as ended:
        assert board.restarted.wait(DEADLINE_S)
    assert board.busy == [], "tasks end first"
    assert ended[0].stopped
    assert board.updates.read().switch == PendingReleaseSwitch("0.3.0+new", "t:1:2")
    python = board.updates.python("0.3.0+new")
    told = subprocess.run([python, "-m", "hello"], capture_output=True, text=True, check=True)
    assert told.stdout == "new\n"


def test_unknown_signer_triggers_a_check_for_a_new_ca(board: Board) -> None:
    """BROKER-047."""
    renewed, trusted = board.own.keys(), []
    board.own = replace(board.own, keys=lambda: trusted, refresh_ca=lambda: trusted.extend(renewed))
    with board.running(board.order(board.release())):
        pass
    assert board.updates.read().switch == PendingReleaseSwitch("0.3.0+new", "t:1:2")


def test_package_shared_by_two_releases_is_fetched_once(board: Board) -> None:
    """RELEASE-003."""
    for name in ("0.3.0+one", "0.3.0+two"):
        with board.running(board.order(board.release(name))):
            assert board.restarted.wait(DEADLINE_S)
        board.restarted.clear()
    assert len(board.transport.fetched) == 1


def test_already_running_release_prints_its_version_and_prunes_old_releases(board: Board) -> None:
    """RELEASE-006."""
    board.updates.write(UpdateRecord(runs="0.3.0+new"))
    (board.updates.releases / "older").mkdir(parents=True)
    with board.running(board.order(board.release())):
        assert board.printed.wait(DEADLINE_S)
        assert board.lines == [b"Roost 0.3.0+new\n"]
    assert not board.restarted.is_set()
    assert list(board.updates.releases.iterdir()) == []


def test_recorded_update_failure_fails_the_task_with_its_reason(board: Board) -> None:
    """RELEASE-004."""
    board.updates.write(UpdateRecord(failure=UpdateFailure("t:1:2", "it broke")))
    with board.running(board.order(board.release())) as ended:
        pass
    assert (ended[0].reason, ended[0].message) == (FailureReason.IMAGE_REFUSED, "it broke")


def test_request_without_a_release_rolls_back_to_the_marked_version(board: Board) -> None:
    """This allows a rollback to a manually installed version (RELEASE-007)."""
    with board.running(board.order(None, **{MARK: "m"})):
        assert board.printed.wait(DEADLINE_S)
    board.updates.write(UpdateRecord(runs="0.3.0+new", marks={"m": None}))
    with board.running(board.order(None, **{MARK: "m"})):
        assert board.restarted.wait(DEADLINE_S)
    assert board.updates.read().switch == PendingReleaseSwitch(None, "t:1:2")


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ("stranger", "owner trusts; trusted keys: site.pub"),
        ("unsigned", "has no signature"),
        ("other", "no build for this device (python-3.11 x86_64); available: python-3.13 aarch64"),
    ],
)
def test_untrusted_unsigned_or_incompatible_release_changes_nothing(
    board: Board, change: str, why: str
) -> None:
    """RELEASE-001."""
    release = board.release()
    if change == "other":
        builds = {"python-3.13 aarch64": release.builds[KIND]}
        release = release.model_copy(update={"builds": builds})
    stranger = ec.generate_private_key(ec.SECP256R1())
    run = board.order(release, stranger if change == "stranger" else None)
    if change == "unsigned":
        (run.inputs / "release.sig").unlink()
    with board.running(run) as ended:
        pass
    assert why in ended[0].message
    assert board.updates.read() == UpdateRecord()
    assert not board.transport.fetched


def test_site_ca_is_trusted_unless_the_owner_configures_keys(tmp_path: Path) -> None:
    """RELEASE-001."""
    authority = certificates.create_ca("site", datetime(2026, 1, 1, tzinfo=UTC))
    (tmp_path / "ca.pem").write_bytes(authority.certificate)
    key = load_pem_private_key(authority.key, None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    (trusted,) = trusted_keys(None, tmp_path / "ca.pem")
    assert trusted.key.public_numbers() == key.public_key().public_numbers()
    assert trusted_keys((), tmp_path / "ca.pem") == ()
    assert trusted_keys(None, None) == ()


def test_trial_passes_after_connecting_and_running_a_test_task(
    board: Board, modules: ModuleCache
) -> None:
    """RELEASE-004."""
    assert run_test_task(modules) is None
    begun = UpdateRecord().with_switch("0.3.0+new", "t:1:2").with_switch_applied(0.0, "boot")
    board.updates.write(begun)
    trial = PostUpdateHealthCheck(
        board.updates, lambda: True, modules, board.restarted.set, joined_s=0.0
    )
    trial.start()
    assert trial.thread is not None
    trial.thread.join(DEADLINE_S)
    assert board.updates.read().trial is None
    assert not board.restarted.is_set()


@pytest.mark.parametrize("running", [INSTALLED, "0.2.0+old"])
def test_another_release_cannot_pass_the_trial(
    board: Board, monkeypatch: pytest.MonkeyPatch, running: str
) -> None:
    """The launcher could not record that it fell back, as on a full disk (RELEASE-004)."""
    monkeypatch.setenv(LAUNCHED, running)
    board.updates.write(
        UpdateRecord().with_switch("0.3.0+new", "t:1:2").with_switch_applied(0.0, "boot")
    )
    trial = PostUpdateHealthCheck(
        board.updates, lambda: True, None, board.restarted.set, joined_s=0.0
    )
    trial.start()
    assert trial.thread is not None
    trial.thread.join(DEADLINE_S)
    failure = board.updates.read().failure
    assert failure is not None
    assert f"0.3.0+new did not start: {running} runs instead" in failure.why
    assert board.restarted.is_set()
