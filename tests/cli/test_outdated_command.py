"""The note for a device whose `roost` command differs from its upgraded proplet."""

import pytest
from roost.chassis.version import release_name
from roost.cli.app import main
from roost.site.state_dir import StateDir
from roost.updater import SETTINGS_FILE_NAME
from roost.updater.launch import find_release_store
from roost.updater.record import UpdateRecord


@pytest.mark.parametrize("args", [["newcommand"], ["data", "allow", "--help"]])
@pytest.mark.parametrize("release", ["9.0.0+1c00207a", "same", None])
def test_command_names_the_proplets_release_only_if_it_differs(
    tmp_path, monkeypatch, capsys, args, release
):
    monkeypatch.setattr(StateDir, "device_dir", tmp_path)
    (tmp_path / SETTINGS_FILE_NAME).touch()
    record = UpdateRecord(runs=release_name("0" * 64) if release == "same" else release)
    find_release_store(tmp_path / "state").write(record)
    main(args)
    note = f"run {tmp_path}/updates/releases/{record.runs}/bin/roost"
    assert (note in capsys.readouterr().err) == (release == "9.0.0+1c00207a")
