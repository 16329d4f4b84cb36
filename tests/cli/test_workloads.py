"""Which folder of workload bindings a command takes, and how packaged ones are kept up to date."""

import json
import shutil
from pathlib import Path

import pytest
from roost.cli.app import main
from roost.client.errors import UsageError
from roost.client.mqtt.broker_discovery import LocalInstance
from roost.doctor import service_health
from roost.protocol.task.workloads import BindingState, WorkloadsState
from roost.site import workload_folders
from roost.site.state_dir import StateDir
from roost.site.workload_folders import (
    copy_builtin_bindings,
    find_workload_folders,
    startup_warnings,
)

BUILT_IN = Path(__file__).parents[2] / "workloads"
LEARNING = "federated-learning.toml"
OWN = '[[forward]]\nfrom = "gaps/+/found"\nto = "all/gaps"\n'


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """`./workloads` with one binding, in a directory outside the clone."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "workloads").mkdir()
    (tmp_path / "workloads/gaps.toml").write_text(OWN)
    return tmp_path / "workloads"


def check(capsys: pytest.CaptureFixture[str]) -> tuple[set[str], str]:
    """Return the files that `roost workload check` lists, and its notes."""
    assert main(["workload", "check", "--json"]) == 0
    out, err = capsys.readouterr()
    return {json.loads(line)["file"] for line in out.splitlines()}, err


def test_user_bindings_are_added_to_the_built_in_bindings(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Both folders are printed (BIND-004)."""
    files, notes = check(capsys)
    assert files == {"gaps.toml", *(path.name for path in BUILT_IN.glob("*.toml"))}
    assert f"{folder}, added to the built-in ones in {BUILT_IN}" in notes


def test_roost_workloads_variable_selects_the_folder(
    folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The option takes precedence, and a named folder must exist."""
    monkeypatch.setenv("ROOST_WORKLOADS", str(folder.rename("mine")))
    assert {"gaps.toml", LEARNING} <= check(capsys)[0]
    with pytest.raises(UsageError, match="nowhere: specify one with --workloads"):
        find_workload_folders("nowhere")


def test_a_renamed_copy_displaces_the_built_in_file(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Loading both would make the manager reject the whole set (BIND-004)."""
    shutil.copy(BUILT_IN / LEARNING, folder / "fl.toml")
    files, notes = check(capsys)
    assert {"fl.toml", "word-count.toml"} <= files
    assert LEARNING not in files
    assert f"the built-in {LEARNING} is not loaded: " in notes
    assert "no binding handles" not in notes


def test_an_empty_file_disables_the_built_in_file_of_its_name(
    folder: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """`check` and `up` warn that no round can run (BIND-004)."""
    assert startup_warnings(find_workload_folders(None)) == []
    [warning] = startup_warnings(find_workload_folders(None, builtin=False))
    assert warning.startswith("no binding handles fl/rounds/start")
    (folder / LEARNING).touch()
    assert warning in check(capsys)[1]


def test_the_doctor_warns_if_no_binding_starts_rounds() -> None:
    """A wildcard that matches the topic counts."""
    [finding] = service_health._check_workloads(WorkloadsState())
    assert finding.found.startswith("no binding handles fl/rounds/start")
    binding = BindingState(file="a.toml", sha256="a" * 64, launches=("fl/rounds/+",))
    assert not list(service_health._check_workloads(WorkloadsState(bindings=(binding,))))


def test_check_reads_the_folder_of_the_running_instance(
    folder: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The command lists files in `./workloads` that the instance does not load."""
    state, other = StateDir.at(".roost"), folder.with_name("other")
    state.root.mkdir()
    other.mkdir()
    (other / "other.toml").touch()
    paths = list(find_workload_folders(str(other)).paths)
    state.write_instance(LocalInstance(7, "mqtt://127.0.0.1:1", "embedded", 1, 0, workloads=paths))
    assert "gaps.toml" in check(capsys)[0]
    monkeypatch.setattr(StateDir, "running_pid", lambda _state: 7)
    files, notes = check(capsys)
    assert {"other.toml", LEARNING} <= files
    assert f"not loaded from {folder}: gaps.toml. Move the files to {other}" in notes


def test_broker_permissions_cover_both_folders(folder: Path) -> None:
    """With --workloads, for a separately started manager, only that folder is covered."""
    setup = ["broker", "setup", "--listen", "192.0.2.7", "--state"]
    assert main([*setup, "layered"]) == main([*setup, "alone", "--workloads", str(folder)]) == 0
    layered, alone = (Path(name, "broker/acl").read_text() for name in ("layered", "alone"))
    assert all("all/gaps" in acl for acl in (layered, alone))
    assert "words/count" in layered
    assert "words/count" not in alone


def test_packaged_bindings_are_copied_into_the_state_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Users can add bindings there, whereas the installer owns the package folder."""
    monkeypatch.chdir(tmp_path)
    packaged = tmp_path / "site-packages" / "workloads"
    packaged.mkdir(parents=True)
    (packaged / "a.toml").write_text("# a")
    monkeypatch.setattr(workload_folders, "SOURCE_CHECKOUT", tmp_path / "no-clone")
    monkeypatch.setattr(workload_folders, "_PACKAGED", packaged)
    assert find_workload_folders(None).builtin == packaged
    state = StateDir.at(".roost")
    assert find_workload_folders(None, state).builtin == tmp_path / ".roost" / "workloads"
    assert (state.workloads / "a.toml").read_text() == "# a"


def test_copied_bindings_are_upgraded_unless_the_user_changed_them(tmp_path: Path) -> None:
    packaged, folder = tmp_path / "packaged", tmp_path / "copies"
    packaged.mkdir()
    for name in ("kept", "changed", "removed"):
        (packaged / f"{name}.toml").write_text("# 1")
    copy_builtin_bindings(packaged, folder)
    (folder / "changed.toml").write_text("# mine")
    (folder / "removed.toml").unlink()
    (folder / "own.toml").write_text("# own")
    for name in ("kept", "changed", "removed", "new"):
        (packaged / f"{name}.toml").write_text("# 2")
    for _ in range(2):
        copy_builtin_bindings(packaged, folder)
        found = {path.name: path.read_text() for path in folder.glob("*.toml")}
        assert found == {
            "kept.toml": "# 2", "changed.toml": "# mine", "new.toml": "# 2", "own.toml": "# own"
        }  # fmt: skip


def test_identical_copy_without_a_recorded_digest_is_still_upgraded(tmp_path: Path) -> None:
    """A kill can occur between copying the file and recording its digest."""
    packaged, folder = tmp_path / "packaged", tmp_path / "copies"
    packaged.mkdir()
    folder.mkdir()
    (packaged / "a.toml").write_text("# 1")
    (folder / "a.toml").write_text("# 1")
    copy_builtin_bindings(packaged, folder)
    (packaged / "a.toml").write_text("# 2")
    copy_builtin_bindings(packaged, folder)
    assert (folder / "a.toml").read_text() == "# 2"


def test_check_of_an_invalid_binding_fails_with_its_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "a.toml").write_text("x = 1\n")
    assert main(["workload", "check", str(tmp_path)]) == 1
    assert "a.toml:1: unknown key 'x'" in capsys.readouterr().out
    (tmp_path / "a.toml").write_text("")
    assert main(["workload", "check", str(tmp_path)]) == 0
