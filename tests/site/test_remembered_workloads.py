"""A start from another directory keeps the site's workload bindings."""

from pathlib import Path

from roost.client.mqtt.broker_discovery import LocalInstance
from roost.site.state_dir import StateDir
from roost.site.workload_folders import find_workload_folders


def test_the_last_folder_applies_unless_the_current_one_has_bindings(tmp_path, monkeypatch):
    monkeypatch.delenv("ROOST_WORKLOADS", raising=False)
    monkeypatch.chdir(tmp_path)
    state, last, here = StateDir.at(tmp_path / "site"), tmp_path / "last", tmp_path / "workloads"
    for folder in (state.root, last, here):
        folder.mkdir(exist_ok=True)
    state.write_instance(LocalInstance(1, "", "embedded", 1, 0, workloads=[str(last)]))

    def chosen(given=None):
        return Path(find_workload_folders(given, state).paths[0])

    assert chosen() == here
    (last / "fleet.toml").touch()
    assert (chosen(), chosen(str(here))) == (last, here)
    (here / "fleet.toml").touch()
    assert chosen() == here
