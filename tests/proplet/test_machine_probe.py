"""The probe of a machine's sandbox, overlays, file modes and SELinux, and where it is shown."""

import json
import os
import subprocess
import sys
from tempfile import TemporaryFile

import pytest
from roost.client.errors import UsageError
from roost.client.state.device_rows import format_limitations
from roost.doctor.host_checks import check_machine
from roost.proplet import file_modes, machine_probe
from roost.proplet.__main__ import build_presence
from roost.proplet.runtimes.program.allowlist import ProgramFiles
from roost.proplet.settings import PropletSettings
from roost.site.device_enrollment import DeviceFolder, enroll

from tests.proplet.programs import sandboxed
from tests.support.cli import roost  # noqa: F401
from tests.support.restricted_user import as_ordinary_user

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="probes Linux features")


@pytest.fixture
def windows_drive(tmp_path, monkeypatch):
    """A working directory in which the probe's file gets mode 0777, as under /mnt/c."""

    def create(**options):
        file = TemporaryFile(**options)  # noqa: SIM115
        os.fchmod(file.fileno(), 0o777)
        return file

    monkeypatch.setattr(file_modes, "TemporaryFile", create)
    monkeypatch.chdir(tmp_path)
    return tmp_path


def test_windows_drive_is_refused_at_once_with_a_place_for_the_state(windows_drive, roost):  # noqa: F811
    """PROG-003."""
    allowed = roost("program", "allow", "disk", "--", "df", "-h", "/")
    assert allowed.code == 2
    assert "--state ~/roost" in allowed.err
    with pytest.raises(UsageError, match="--dir ~/roost"):
        enroll(DeviceFolder(windows_drive / "board"), None)  # The invitation is not even read.
    assert not list(windows_drive.iterdir())


def test_file_on_a_windows_drive_is_not_fixed_with_chmod(windows_drive):
    file = windows_drive / "programs.toml"
    file.touch()
    file.chmod(0o777)
    broken = ProgramFiles([file]).current().broken
    assert "Windows drive" in broken
    assert "chmod" not in broken


def test_presence_and_doctor_show_the_probe(windows_drive, monkeypatch):
    """TASK-404."""
    (windows_drive / "enforce").write_text("1")
    monkeypatch.setattr(machine_probe, "_SELINUX_ENFORCE", windows_drive / "enforce")
    monkeypatch.setenv("ROOST_STATE_DIR", str(state := windows_drive / "state"))
    monkeypatch.setenv("ROOST_PROPLET_ID", "p")
    machine = build_presence(PropletSettings(), "boot").machine
    assert (machine.file_modes, machine.selinux) == (False, "enforcing")
    assert str(windows_drive) not in machine.model_dump_json()
    findings = [finding.found for finding in check_machine(state)]
    assert findings == [*machine.limitations.values(), machine_probe.SELINUX_ADVICE]
    assert "no program or project can run" in findings[0]


def test_compose_container_is_not_told_to_install_a_sandbox(tmp_path, monkeypatch):
    """TASK-404. Regression: the doctor warned about every default deployment."""
    monkeypatch.setenv("PATH", str(tmp_path))
    assert "sandbox" in machine_probe.probe_machine(tmp_path / "host").limitations
    monkeypatch.setenv("ROOST_SUPERVISOR", "compose")
    machine = machine_probe.probe_machine(tmp_path / "container")
    assert (machine.sandbox, machine.limitations) == (False, {})


def test_devices_with_the_same_limitation_share_a_line():
    rows = [{"proplet": name, "limitations": {"sandbox": "none"}} for name in "ab"]
    assert format_limitations([*rows, {"proplet": "c", "limitations": {}}]) == ["a, b: none"]


@sandboxed
@pytest.mark.system
@pytest.mark.parametrize("mounts", ["allowed", "bubblewrap", "denied"])
def test_probe_of_an_ordinary_user(tmp_path, mounts):
    """TASK-404."""
    code = (
        "from pathlib import Path; from roost.proplet.machine_probe import probe_machine; "
        "print(probe_machine(Path.home() / 'state').model_dump_json())"
    )
    command = [*as_ordinary_user(tmp_path, mounts=mounts), sys.executable, "-c", code]
    machine = json.loads(subprocess.check_output(command, cwd=tmp_path))
    expected = {"allowed": [], "bubblewrap": ["overlays"], "denied": ["sandbox"]}[mounts]
    assert list(machine["limitations"]) == expected
    assert machine["overlays"] == (mounts == "allowed")
    assert ("enroll it with sudo" in str(machine)) == (mounts == "bubblewrap")
    assert not list((tmp_path / "home").iterdir())


@sandboxed
def test_allow_describes_what_the_command_sees(tmp_path, monkeypatch, roost):  # noqa: F811
    monkeypatch.chdir(tmp_path)
    note = roost("program", "allow", "disk", "--write", "out", "--", "df", "-h").err
    for text in ("in a sandbox", "no network", f"/tmp, {tmp_path}/out", "--read /"):
        assert text in note
    assert "hidden" not in roost("program", "allow", "disk", "--read", "/", "--", "df").err
