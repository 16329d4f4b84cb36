"""Code from the server on a device without a sandbox, which is emulated by hiding bubblewrap."""

import json
import os
import re
import shlex
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.doctor.programs_and_mounts import check_programs
from roost.proplet.__main__ import create_program_runtime
from roost.proplet.adapters.update_program_check import ProgramRegressionCheck
from roost.proplet.errors import ImageRefusedError
from roost.proplet.guest import Stopper
from roost.proplet.settings import PropletSettings
from roost.site.state_dir import StateDir

from tests.projects.test_owner_decisions import trusted_key
from tests.proplet.programs import run_request, sandboxed

pytestmark = [pytest.mark.system, sandboxed]
FIX = "apt install bubblewrap"


class Owner:
    """A device's owner, who has a file that no sandboxed program can reach."""

    def __init__(self, device, monkeypatch):
        self.device, self.monkeypatch, self.file = device, monkeypatch, device.root / "diary"
        self.file.write_text("mine")
        self.programs = create_program_runtime(PropletSettings())
        # Only the test's own user can enter its folder without a sandbox.
        monkeypatch.setattr("roost.proplet.runtimes.program.runtime.resolve_user", lambda *_: None)

    def send(self, key=None, version=1):
        """Deliver a project that overwrites the file, and return its digest."""
        return self.device.send({"main.py": f"open('{self.file}', 'w').write('v{version}')"}, key)

    def remove_bubblewrap(self):
        """Leave every command in `PATH` but bubblewrap."""
        (commands := self.device.root / "commands").mkdir()
        for folder in os.get_exec_path():
            for command in Path(folder).glob("*"):
                with suppress(FileExistsError):
                    (commands / command.name).symlink_to(command)
        (commands / "bwrap").unlink()
        self.monkeypatch.setenv("PATH", str(commands))

    def run(self, program):
        """Run a task of a program or its name, and return the file's content afterwards."""
        run = run_request(self.device.root / "device")
        (run.inputs / "script").write_text(f"printf script > {self.file}")
        if isinstance(program, str):
            program = self.programs.find(f"program:{program}", 1)
        program.run(run, Stopper(), None)
        return self.file.read_text()

    def refusal(self, program):
        """Return why a task is refused."""
        with pytest.raises(ImageRefusedError) as refused:
            self.run(program)
        return str(refused.value)

    def diagnose(self):
        """Return the doctor's findings about programs, as text."""
        return repr(list(check_programs(SimpleNamespace(state=StateDir.at(".roost")))))


@pytest.fixture
def owner(device, roost, monkeypatch):
    return Owner(device, monkeypatch)


def test_project_needs_consent_for_each_version(owner, device, roost):
    """Regression: on Linux, an approval only warned (PROG-053, PROG-054)."""
    owner.remove_bubblewrap()
    digest = owner.send()
    assert FIX in roost("program", "review").err
    refused = roost("program", "approve")
    assert (refused.code, device.state(digest)) == (2, "pending")
    assert FIX in refused.err
    assert "pass --no-sandbox" in refused.err
    assert roost("program", "approve", "--no-sandbox").code == 0
    assert owner.run(digest) == "v1"
    assert "may run without a sandbox" in roost("program", "list").out
    assert "runs without a sandbox" in owner.diagnose()
    assert roost("program", "approve", owner.send(version=2)).code == 2


def test_project_is_refused_when_the_sandbox_vanishes(owner, roost):
    """An approval of an earlier release has no consent either (PROG-053, PROG-055)."""
    digest = owner.send()
    roost("program", "approve", digest, "--public-seeds")
    admitted = owner.programs.find(f"program:{digest}", 1)
    assert owner.run(admitted) == "mine"
    owner.remove_bubblewrap()
    refusal = owner.refusal(digest)
    assert owner.refusal(admitted) == refusal
    assert owner.file.read_text() == "mine"
    assert FIX in refusal
    command = f"roost program approve {digest[:12]} --public-seeds --no-sandbox"
    assert f"`{command}`" in refusal
    assert command in owner.diagnose()
    assert roost(*shlex.split(command)[1:]).code == 0
    assert owner.run(digest) == "v1"


def test_consent_does_not_turn_a_working_sandbox_off(owner, roost):
    """PROG-054."""
    digest = owner.send()
    assert "if the sandbox" in roost("program", "approve", digest, "--no-sandbox").err
    assert owner.run(digest) == "mine"


def test_trusted_signer_needs_consent(owner, device, roost):
    """PROG-053, PROG-055."""
    digest = owner.send(trusted_key(roost, device))
    owner.remove_bubblewrap()
    assert re.search("`roost program trust`.*--no-sandbox", owner.refusal(digest))
    assert "`roost program trust`" in owner.diagnose()
    assert roost("program", "trust", "ada.pub").code == 2
    assert roost("program", "trust", "ada.pub", "--no-sandbox").code == 0
    assert (device.state(digest), owner.run(digest)) == ("ready", "v1")


def test_scripts_need_consent_but_the_owners_commands_do_not(owner, device, roost):
    """PROG-053, PROG-055."""
    file = ("--file", device.root / "device/data/programs.toml")
    allow = ("program", "allow", "script", "--script", *file)
    assert roost(*allow, "--", "sh").code == 0
    owner.remove_bubblewrap()
    assert re.search(f"{FIX}.*`roost program allow script`.*--no-sandbox", owner.refusal("script"))
    assert "`roost program allow script`" in owner.diagnose()
    assert roost(*allow, "--", "sh").code == 2
    assert roost(*allow, "--no-sandbox", "--", "sh").code == 0
    assert owner.run("script") == "script"
    own = ("sh", "-c", f"printf own > {owner.file}")
    assert roost("program", "allow", "own", *file, "--", *own).code == 0
    assert owner.run("own") == "own"


def test_command_knows_that_only_the_proplet_lacks_the_sandbox(owner, device, roost, monkeypatch):
    """On Ubuntu 24.04, bubblewrap works for sudo but not for the proplet's user (PROG-054)."""
    digest = owner.send()
    with monkeypatch.context() as patch:
        probe = "roost.proplet.runtimes.project.installer.sandbox_unavailable_reason"
        patch.setattr(probe, lambda: "bubblewrap is blocked")
        device.installer.poll()
        assert "bubblewrap is blocked" in roost("program", "approve", digest).err
        assert roost("program", "trust", "site").code == 2
    assert device.state(digest) == "pending"
    assert roost("program", "approve", digest).code == 0


@pytest.mark.parametrize(
    ("options", "finding"), [((), "cannot be run unless"), (("--no-sandbox",), "as you allowed")]
)
def test_doctor_lists_a_project_in_a_container(owner, device, roost, options, finding):
    """PROG-055."""
    (engine := device.root / "podman").symlink_to("/bin/sh")
    roost("program", "approve", owner.send(), "--wrapper", f"{engine} run image", *options)
    assert finding in owner.diagnose()


def test_update_is_not_rolled_back_for_a_project_without_consent(owner, device, roost):
    """The previous release ran the project without a sandbox."""
    digest = owner.send()
    roost("program", "approve", digest)
    owner.remove_bubblewrap()
    (baseline := device.root / "baseline").write_text(
        json.dumps({"order": "u", "working": [digest]})
    )
    assert ProgramRegressionCheck(owner.programs, baseline).failure("u") is None
    assert owner.file.read_text() == "mine"
