"""Run as root, a device keeps its data outside the working directory. The commands find it."""

import os
from pathlib import Path

import pytest
from roost.cli.app import main
from roost.site import state_dir
from roost.site.device_enrollment import DeviceFolder

IMPORT = ["data", "import", "fruit.csv", "--label", "kind", "--dataset", "fruit"]


@pytest.fixture
def data(tmp_path, monkeypatch):
    """The data folder of a device that root enrolled."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(state_dir, "SYSTEM_DEVICE_DIR", tmp_path / "var")
    folder = tmp_path / "var/data"
    DeviceFolder(state_dir.SYSTEM_DEVICE_DIR).write_settings(
        {"ROOST_PROPLET_ID": "pc", "ROOST_DATA_DIR": str(folder)}
    )
    folder.mkdir(exist_ok=True)
    Path("fruit.csv").write_text("weight,kind\n1.5,pear\n2.5,apple\n")
    return folder


def test_table_is_imported_into_the_device_data_directory(data, capsys):
    assert main(IMPORT) == 0
    assert (data / "fruit/x.npy").exists()
    assert "no proplet" not in capsys.readouterr().err


def test_rule_is_written_to_the_device_data_directory(data):
    assert main(["data", "allow", "--dataset", "fruit", "--sum-of", "3"]) == 0
    assert "fruit" in (data / "mounts.toml").read_text()


def test_import_into_another_folder_reports_the_device_data_directory(data, capsys):
    assert main([*IMPORT, "--data-dir", ".roost/board/data"]) == 0
    assert f"pc reads {data}" in capsys.readouterr().err
