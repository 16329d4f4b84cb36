"""The seeds of the proplets of `roost up` (SEED-006)."""

from roost.manager.binding_layers import BindingLayers
from roost.site.broker import BrokerLaunchPlan
from roost.site.state_dir import StateDir
from roost.supervisor.local_roost import build_process_specs

PLAN = BrokerLaunchPlan("external", "mqtt://127.0.0.1:1", "127.0.0.1", 1, (), "")


def test_proplets_share_one_secret_and_use_it_under_an_upstream(tmp_path, monkeypatch):
    state, names = StateDir.at(tmp_path), ["proplet-1", "proplet-2"]

    def settings():
        specs = build_process_specs(state, PLAN, names, BindingLayers(tmp_path))
        return {spec.env["ROOST_PUBLIC_SEEDS"] for spec in specs if spec.name in names}

    assert settings() == {"true"}
    files = [state.proplet(name) / "state/device-secret" for name in names]
    (secret,) = {file.read_bytes() for file in files}
    (state.root / "upstream").mkdir()
    link = "ROOST_PROPLET_ID=north\nROOST_BROKER=mqtt://127.0.0.1:1\n"
    (state.root / "upstream/proplet.env").write_text(link)
    assert settings() == {"false"}
    assert {file.read_bytes() for file in files} == {secret}
    monkeypatch.setenv("ROOST_PUBLIC_SEEDS", "true")
    assert settings() == {"true"}
