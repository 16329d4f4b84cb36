"""`roost program`: what the owner of a device says, and what becomes of the file."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from roost.cli.app import main
from roost.client.errors import UsageError
from roost.client.mqtt.connection import BrokerConnection
from roost.client.requests.initial_model_creation import ensure_program_model
from roost.manager.binding_layers import BindingLayers
from roost.protocol.task.presence import Presence, PresenceStatus
from roost.protocol.task.topics import PRESENCE
from roost.site.broker import BrokerLaunchPlan
from roost.site.device import allowed_programs
from roost.site.device.program_availability import is_advertised
from roost.site.device_enrollment import DeviceFolder, render_systemd_unit
from roost.site.state_dir import StateDir
from roost.site.systemd_unit import UNIT, add_writable_paths, install_unit_command
from roost.supervisor.local_roost import build_process_specs as local_services

from tests.support.cli import Roost, RunningRoost
from tests.support.partial_requests import partial_request
from tests.support.waiting import DEADLINE_S


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Stand in an empty folder, with a Python that the shell finds."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    return tmp_path


def test_a_program_is_allowed_listed_and_forbidden(
    place: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["program", "list"]) == 0
    assert "no programs are allowed" in capsys.readouterr().out
    allow = ["program", "allow", "digits", "--gpu", "--stay", "--json"]
    assert main([*allow, "--", "python3", "train.py", "--lr", "1"]) == 0
    told = json.loads(capsys.readouterr().out)
    assert told["image"] == "program:digits"
    python = str(Path(sys.executable).with_name("python3"))
    assert told["command"] == [python, "train.py", "--lr", "1"]
    assert told["folder"] == str(place)
    assert any(Path(pytest.__file__).is_relative_to(each) for each in told["read"])
    assert main(["program", "list", "--json"]) == 0
    listed = json.loads(capsys.readouterr().out)
    assert (listed["program"], listed["devices"], listed["stay"]) == ("digits", ["gpu"], True)
    assert main(["program", "allow", "digits", "--on", "proplet-2", "--", "true"]) == 0
    capsys.readouterr()
    assert main(["program", "list", "--json"]) == 0
    rows = map(json.loads, capsys.readouterr().out.splitlines())
    assert [(row["program"], row["proplets"]) for row in rows] == [
        ("digits", "all"),
        ("digits", "proplet-2"),
    ]
    assert main(["program", "remove", "digits"]) == 0
    assert allowed_programs.read_programs(place / ".roost/programs.toml") == {}
    capsys.readouterr()
    assert main(["program", "remove", "digits"]) == 2
    assert "allowed: none" in capsys.readouterr().err


def test_script_outside_the_working_folder_is_made_readable(tmp_path: Path) -> None:
    """Only the script becomes readable, not its folder."""
    script, folder = tmp_path / "scripts/train.py", tmp_path / "here"
    for each in (script.parent, folder):
        each.mkdir()
    script.touch()
    words = ("/bin/true", str(script), str(script.parent), "/" + "x" * 300)
    assert allowed_programs.build_program_entry(words, folder).read == (str(script),)
    script.write_text("#!/bin/sh\n")
    script.chmod(0o755)
    assert allowed_programs.build_program_entry((str(script),), folder).read == (str(script),)


def test_allow_writes_to_the_enrolled_device_programs_file(
    place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If `roost up` runs on the same machine, its file is updated too."""
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    board = place / ".roost/board"
    board.mkdir(parents=True)
    (board / "proplet.env").touch()
    assert main(["program", "allow", "x", "--", "true"]) == 0
    assert list(allowed_programs.read_programs(board / "data/programs.toml")) == ["x"]
    assert not (place / ".roost/programs.toml").exists()
    (place / ".roost/proplets/proplet-1").mkdir(parents=True)
    assert main(["program", "allow", "y", "--", "true"]) == 0
    assert list(allowed_programs.read_programs(board / "data/programs.toml")) == ["x", "y"]
    assert list(allowed_programs.read_programs(place / ".roost/programs.toml")) == ["y"]


def test_allow_warns_if_no_proplet_reads_the_file(
    place: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """This happens when the device was enrolled with sudo."""
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    allow = ["program", "allow", "x", "--", "true"]
    assert main(allow) == 0
    assert "No proplet reads this file yet" in capsys.readouterr().err
    (place / ".roost/proplets/proplet-1").mkdir(parents=True)
    assert main(allow) == 0
    assert "No proplet" not in capsys.readouterr().err


def test_allow_warns_about_an_unknown_proplet(
    place: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (place / ".roost/proplets/proplet-1").mkdir(parents=True)
    assert main(["program", "allow", "x", "--on", "proplet-1", "--", "true"]) == 0
    assert "proplet-1" not in capsys.readouterr().err
    assert main(["program", "allow", "x", "--on", "proplet-2", "--", "true"]) == 0
    assert "proplet-2" not in capsys.readouterr().err, "the first `roost up` will run it"
    assert main(["program", "allow", "x", "--on", "attic", "--", "true"]) == 0
    told = capsys.readouterr().err
    assert "`roost up` here has no proplet attic, only proplet-1, proplet-2" in told


def test_writable_paths_are_added_to_the_systemd_unit(
    place: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Otherwise systemd would block writes that the owner allowed."""
    board = DeviceFolder(place)
    board.unit.write_text(render_systemd_unit(board, "/bin/python3", "root"))
    before = board.unit.read_text()
    file = ["--file", str(place / "data/programs.toml")]
    assert main(["program", "allow", "x", *file, "--write", "/var/log", "--", "true"]) == 0
    assert f"systemctl restart {board.unit.name}" in capsys.readouterr().err
    after = board.unit.read_text()
    assert after == before.replace(f'="{place}"', f'="{place}" "-/var/log"')
    again = ["--write", "/var/log/sensor", "--write", str(place / "more")]
    assert main(["program", "allow", "y", *file, *again, "--", "true"]) == 0
    assert "systemctl" not in capsys.readouterr().err
    assert board.unit.read_text() == after
    odd = ['/srv/100 %/"a"', "/srv/b\\"]
    assert add_writable_paths(board.unit, odd) == odd
    assert add_writable_paths(board.unit, odd) == []
    assert '"-/srv/100 %%/\\"a\\""' in board.unit.read_text()
    assert add_writable_paths(place / "none", odd) == []


def test_editing_preserves_other_programs_comments_and_order(tmp_path: Path) -> None:
    file = tmp_path / "programs.toml"
    head = "# ours\n[program.a]\ncommand = [\n  '/bin/true', # this\n]\nfolder = '/'\n\n"
    tail = '[program."b.c"]\ncommand = ["/bin/false"]\nfolder = "/"\n'
    file.write_text(
        f"{head}[program.x]\ncommand = ['/bin/true']\nfolder = '/'\nenv.A = '1'\n{tail}"
    )
    entry = allowed_programs.build_program_entry(
        ["true"], tmp_path, env={"B": 'quoted "1"\t\x7f'}, wall_s=2.5
    )
    allowed_programs.allow_program(file, "x", entry)
    assert file.read_text().startswith(f"{head}[program.x]\n")
    assert file.read_text().endswith(tail)
    assert allowed_programs.read_programs(file)["x"] == entry
    assert allowed_programs.forbid_program(file, "b.c")
    assert list(allowed_programs.read_programs(file)) == ["a", "x"]
    assert not allowed_programs.forbid_program(file, "b.c")


def test_only_invalid_toml_must_be_edited_by_hand(tmp_path: Path) -> None:
    file = tmp_path / "programs.toml"
    text = "program.x = { command = ['/bin/true'], folder = '/' }\n"
    file.write_text(text)
    entry = allowed_programs.read_programs(file)["x"]
    allowed_programs.allow_program(file, "y", entry)
    allowed_programs.forbid_program(file, "x")
    assert allowed_programs.read_programs(file) == {"y": entry}
    file.write_text("[program.x]\nnonsense")
    with pytest.raises(UsageError, match=r"programs\.toml:2: not TOML.*fix it by hand"):
        allowed_programs.read_programs(file)


@pytest.mark.parametrize(
    ("command", "more", "said"),
    [
        ("pyton", {}, "pyton: command not found"),
        ("./train.sh", {}, "not an executable file"),
        ("true", {"devices": ["sda"]}, "devices"),
        ("true", {"memory_mb": 0}, "memory_mb"),
    ],
)
def test_invalid_command_or_option_is_a_usage_error(
    tmp_path: Path, command: str, more: dict[str, object], said: str
) -> None:
    with pytest.raises(UsageError, match=said):
        allowed_programs.build_program_entry([command], tmp_path, **more)


@pytest.mark.system
def test_allow_waits_until_online_proplets_advertise_the_program(broker: BrokerLaunchPlan) -> None:
    """Regression: on a slow machine, a task launched right afterward failed."""

    def say(wire: BrokerConnection, name: str, *programs: str, status: str = "online") -> None:
        card = Presence(
            proplet_id=name, status=PresenceStatus(status), boot_id="b", programs=programs
        )
        wire.publish(PRESENCE.format(proplet_id=name), card, retain=True)

    with BrokerConnection.connect(broker.url) as wire:
        say(wire, "quick", "x", "y")
        say(wire, "slow", "y")
        say(wire, "gone", status="offline")
        say(wire, "another")
        asked = ("quick", "slow", "gone", "new")
        assert not is_advertised(wire, "x", asked, 0.1)
        say(wire, "slow", "y", "x")
        assert is_advertised(wire, "x", asked, 60)


@pytest.mark.system
def test_a_program_runs_as_soon_as_it_is_allowed(
    running: RunningRoost, roost: Roost, place: Path
) -> None:
    place.chmod(0o755)
    state = ["--state", running.state.root]
    (place / "double.py").write_text(
        "import json, os\n"
        'told = json.load(open(os.environ["ROOST_TASK"]))\n'
        'open(os.environ["ROOST_OUT"] + "/twice", "w").write(str(2 * int(told["args"][0])))\n'
    )
    allowed = roost("program", "allow", "double", *state, "--", "python3", "double.py")
    assert allowed.code == 0, allowed
    instance = running.state.read_instance()
    assert instance is not None
    with BrokerConnection.connect(instance.broker) as wire:
        wire.subscribe("doubled")
        order = ["task", "run", "program:double", "--out", "twice=doubled", *running.at]
        done = roost(*order, "21")
        assert done.code == 0, done
        received = wire.next(DEADLINE_S)
        assert received is not None
        assert received.payload == b"42"
    failed = roost(*order, "one")
    assert failed.code == 1
    assert "ValueError: invalid literal for int() with base 10: 'one'" in failed.out
    assert 'double.py", line 3' in failed.out
    doctor = roost("doctor", *running.at)
    assert re.search(r"programs: .*\bdouble\b.*; ", doctor.out), doctor.out
    assert roost("program", "remove", "double", *state).code == 0
    refused = roost(*order, "--on", "proplet-1", "21")
    assert "image_refused" in refused.out, "by the manager, or by a proplet that it did not ask"


@pytest.mark.system
def test_round_waits_for_a_newly_allowed_program(
    running: RunningRoost, place: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Proplets check for newly allowed programs once per second."""
    instance = running.state.read_instance()
    assert instance is not None
    order = {"task_wasm_image": "program:late", "model_uri": "fl/models/any/0"}
    with BrokerConnection.connect(instance.broker) as wire:
        with pytest.raises(UsageError, match="`roost program allow late -- COMMAND`"):
            ensure_program_model(wire, partial_request(order))
        allowed_programs.allow_program(
            running.state.programs, "late", allowed_programs.build_program_entry(["true"], place)
        )
        with monkeypatch.context() as busy:  # where a look takes longer than a second
            busy.setattr("roost.client.requests.initial_model_creation._ALLOWED_WITHIN_S", 60.0)
            ensure_program_model(wire, partial_request(order))
        unlike = {"task_wasm_image": "program:early file:///a.wasm", "model_uri": "none"}
        with pytest.raises(UsageError, match=r"no model 'none'.*program:early to create it"):
            ensure_program_model(wire, partial_request(unlike))
        allowed_programs.forbid_program(running.state.programs, "late")


def test_unit_is_installed_as_a_copy_replacing_an_earlier_symlink(tmp_path: Path) -> None:
    """Regression: a symlink into /var is broken until /var is mounted."""
    board = DeviceFolder(tmp_path / "the board")
    board.root.mkdir()
    board.unit.write_text("new")
    system = tmp_path / "system"
    system.mkdir()
    (system / UNIT).symlink_to(board.unit)
    command = (
        install_unit_command(board.unit)
        .removeprefix("sudo ")
        .replace("/etc/systemd/system/", str(system))
    )
    for _ in range(2):
        subprocess.run(command, shell=True, check=True)
        assert (system / UNIT).read_text() == "new"
        assert not (system / UNIT).is_symlink()


def test_systemd_unit_is_valid_for_paths_with_special_characters(tmp_path: Path) -> None:
    """A percent sign starts a specifier in a unit file."""
    analyze = shutil.which("systemd-analyze")
    if analyze is None:
        pytest.skip("SKIPPED LOUDLY: systemd-analyze is not installed")
    board = DeviceFolder(tmp_path / "100 %h $HOME board")
    board.root.mkdir()
    python = board.root / "python"
    python.symlink_to(sys.executable)
    board.settings.touch()
    board.unit.write_text(render_systemd_unit(board, str(python), "root"))
    told = subprocess.run(
        [analyze, "verify", "--man=no", str(board.unit)],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert (told.returncode, told.stdout + told.stderr) == (0, "")


def test_shared_training_scripts_get_a_write_overlay_per_device(
    place: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Regression: three proplets overwrote the same checkpoint."""
    (place / "train.py").write_text("import roost.train as fl")
    (place / "job.py").write_text("print(1)")
    for words, field in (
        ("train.py", "overlay"),
        ("-m roost.train x", "overlay"),
        ("job.py", "write"),
    ):
        assert main(["program", "allow", "x", "--write", ".", "--", "python3", *words.split()]) == 0
        assert ("private overlay" in capsys.readouterr().err) == (field == "overlay")
        entry = allowed_programs.read_programs(place / ".roost/programs.toml")["x"]
        assert (entry.overlay, entry.write) == (
            ((str(place),), ()) if field == "overlay" else ((), (str(place),))
        )
    # Whoever names one device or file means that one.
    assert (
        main(
            [
                "program",
                "allow",
                "x",
                "--on",
                "proplet-1",
                "--write",
                ".",
                "--",
                "python3",
                "train.py",
            ]
        )
        == 0
    )
    assert allowed_programs.read_programs(place / ".roost/proplets/proplet-1/data/programs.toml")[
        "x"
    ].write == (str(place),)


@pytest.mark.parametrize(("number", "shards"), [(3, ["1/3", "2/3", "3/3"]), (1, [None])])
def test_local_proplets_get_distinct_shards(
    tmp_path: Path, number: int, shards: list[str | None]
) -> None:
    """Regression: `fl.shard` gave each proplet of `roost up` all data (PROG-038)."""
    plan = BrokerLaunchPlan("embedded", "mqtt://127.0.0.1:1", "127.0.0.1", 1, (), "")
    names = [f"p{n + 1}" for n in range(number)]
    services = local_services(StateDir.at(tmp_path), plan, names, BindingLayers(tmp_path))
    told = [each.env.get("ROOST_SHARD") for each in services if each.name in names]
    assert told == shards
    built_in = [service.name for service in services if service.env.get("ROOST_BUILT_IN")]
    assert built_in == names
