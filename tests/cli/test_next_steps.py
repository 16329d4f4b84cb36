"""The next steps that commands print, and the defaults that spare a first job its wrong turns."""

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
from roost.cli.commands import try_script
from roost.cli.commands.devices.device import _format_steps_after_join
from roost.cli.options import CommandContext
from roost.cli.rounds import only_experiment
from roost.client.errors import UsageError
from roost.client.projects.folder import is_project_folder, read_project
from roost.client.state.waiting import has_wait_news
from roost.protocol.round.messages import ExperimentState, ExperimentStatus
from roost.protocol.round.preparation import Waiting
from roost.site.accounts.users import Role
from roost.site.broker_folder import BrokerFolder
from roost.site.device_enrollment import DeviceFolder
from roost.site.state_dir import StateDir
from roost.supervisor.startup_hints import format_project_next_step

from tests.support.cli import Roost
from tests.support.package_index import write_files
from tests.support.secured_broker import NOW, make_site

SCRIPT = "import roost.train as fl\n"
PROJECT = {"train.py": SCRIPT, "requirements.txt": ""}


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        (PROJECT, True),
        ({"pyproject.toml": "[tool.roost]\nentry = 'src/train.py'"}, True),
        ({"pyproject.toml": "[tool.roost.experiment]\nrounds = 2", "plot.py": ""}, False),
        ({"pyproject.toml": "[invalid"}, False),
        ({"train.py": SCRIPT}, False),
    ],
)
def test_project_folder_has_a_manifest_and_a_training_script(tmp_path, files, expected) -> None:
    write_files(tmp_path, files)
    assert is_project_folder(tmp_path) is expected


@pytest.mark.parametrize(
    ("line", "script", "args"),
    [
        ("", ".", ()),
        ("--set lr=1 --rounds 2", ".", ()),
        ("-- --epochs 2", ".", ("--epochs", "2")),
        ("-- train.py x", "train.py", ("x",)),
    ],
)
def test_try_defaults_to_the_current_project(roost: Roost, monkeypatch, line, script, args) -> None:
    assert "Missing argument 'SCRIPT'" in roost("try").err
    write_files(Path(), PROJECT)
    runs = []
    monkeypatch.setattr(try_script, "_run_all", lambda *given, **_: runs.extend(given[2].values()))
    assert roost("try", *line.split()).code == 0
    assert (runs[0].script, runs[0].args) == (Path(script), args)


def test_project_named_from_inside_its_folder_suggests_a_dot(tmp_path, monkeypatch) -> None:
    """`roost try proj` prints `experiment start proj`, and the user may then enter the folder."""
    write_files(tmp_path / "proj", PROJECT)
    monkeypatch.chdir(tmp_path / "proj")
    with pytest.raises(UsageError, match=r"you are already in proj, so use `\.` instead"):
        read_project(Path("proj"))
    with pytest.raises(UsageError, match="specify the project's folder"):
        read_project(Path("other"))


def test_sensor_user_gets_no_instructions_for_phones(roost: Roost, tmp_path: Path) -> None:
    BrokerFolder(tmp_path / "broker").setup(make_site(tmp_path), NOW)
    result = roost("user", "add", "plug", "--role", "sensor", "--folder", tmp_path / "broker")
    assert (result.code, "OwnTracks" in result.out) == (0, False), result


def test_up_suggests_the_step_that_the_site_needs(tmp_path: Path) -> None:
    state = StateDir.at(tmp_path / "state")

    def step(argv: list[str], *, can_enroll: bool) -> str:
        plan = SimpleNamespace(argv=argv)
        return format_project_next_step(plan, {}, state, can_enroll=can_enroll)[-2]

    assert "roost up --listen 0.0.0.0" in step(["mosquitto"], can_enroll=False)
    assert "roost experiment start ." in step([], can_enroll=False)
    folder = BrokerFolder(state.broker)
    folder.setup(make_site(tmp_path), NOW)
    folder.register_local_devices(["proplet-1"])
    assert "roost device invite NAME" in step(["mosquitto"], can_enroll=True)
    folder.add_user("north", Role.DEVICE, "a long password")
    assert "roost experiment start ." in step(["mosquitto"], can_enroll=True)


def test_join_outside_a_project_covers_a_project_and_a_table(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    stopped = _format_steps_after_join(DeviceFolder(tmp_path), is_running=False)
    assert ("data add" in stopped, "data import" in stopped) == (True, True)
    assert [line[:9] for line in stopped.splitlines() if line[0].isdigit()] == [
        "1. Import",
        "2. Start ",
        "3. Review",
    ]
    running = _format_steps_after_join(DeviceFolder(tmp_path), is_running=True)
    assert running.splitlines()[-1].startswith("2. Review")


@pytest.mark.parametrize(("word", "command"), [("attic", "invite"), ("roost-join://h/t", "join")])
def test_enroll_joins_only_with_an_invitation(roost: Roost, word: str, command: str) -> None:
    assert f"Usage: roost device {command} " in roost("device", "enroll", word, "--help").out


@pytest.mark.parametrize(("ids", "error"), [("", "no experiments yet"), ("ba", "experiments a, b")])
def test_show_does_not_guess_an_experiment(roost: Roost, monkeypatch, ids, error) -> None:
    states = [SimpleNamespace(experiment_id=name) for name in ids]
    monkeypatch.setattr(CommandContext, "connect", lambda _: nullcontext())
    monkeypatch.setattr(only_experiment, "experiment_states", lambda _: states)
    result = roost("experiment", "show")
    assert (result.code, error in result.err) == (2, True), result


def test_wait_is_reported_once_for_each_step_and_each_fault() -> None:
    steps = [
        ("installation", {"a": "receiving", "b": "receiving"}, True),
        ("approval", {"a": "pending", "b": "receiving"}, False),
        ("approval", {"a": "pending", "b": "pending"}, True),
        ("approval", {"a": "installing", "b": "pending"}, False),
        ("approval", {"a": "failed", "b": "pending"}, True),
        ("approval", {"b": "pending"}, False),
        ("installation", {"b": "installing"}, True),
        ("initial_model", {"a": "working"}, True),
    ]
    before = None
    for reason, devices, expected in steps:
        state = ExperimentState(
            experiment_id="e",
            state=ExperimentStatus.RUNNING,
            rounds=1,
            rounds_completed=0,
            message=str(devices),
            waiting=Waiting(reason=reason, devices=devices, project="study", needed=2),
        )
        assert has_wait_news(before, state) is expected, devices
        before = state
