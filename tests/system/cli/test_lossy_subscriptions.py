"""Commands, services and devices work where subscriptions take effect late or are cancelled."""

import pytest
from roost.chassis.transfer.blobs import file_sha256
from roost.simulation.digits_data import partition_digits

from tests.support.cli import GREETER, up, wasm
from tests.support.limited_brokers import lossy_subscriptions

pytestmark = pytest.mark.system

DEVICES = ["proplet-1", "proplet-2", "proplet-3"]


def test_no_waiter_depends_on_one_live_message(make_broker, roost, state, tmp_path, monkeypatch):
    """Regression: `model init` reported a false failure (WIRE-083, WIRE-084, WIRE-085)."""
    # A file cannot be a folder, so all blobs pass through the broker, as for remote devices.
    (tmp_path / "file").touch()
    monkeypatch.setenv("ROOST_BLOBS_DIR", str(tmp_path / "file" / "blobs"))
    partition_digits(state, DEVICES, 0)
    app = wasm(tmp_path, GREETER.replace("CODE", "0"))
    image = f"blob:operator/{file_sha256(app)}"

    def run(*args):
        result = roost(*args, "--timeout", 90, "--state", state.root)
        assert result.code == 0, result
        return result.out

    with (
        lossy_subscriptions(make_broker().port, 0.5) as url,
        up(state, "--proplets", len(DEVICES), "--broker", url) as ready,
    ):
        assert (ready["proplets"], ready["missing"]) == (DEVICES, [])
        run("model", "init", "--arch", "mlp", "--layers", "64,16,10")
        run("model", "init", "--model", "large", "--arch", "mlp", "--layers", "64,3600,10")
        run("round", "start", "--model", "large")
        run("experiment", "start", "--id", "secure", "--rounds", 2, "--update-type", "sum")
        run("image", "push", app)
        assert "hi" in run("task", "run", image)
        on_all = run("task", "run", image, "--on", ",".join(DEVICES))
        assert all(device in on_all for device in DEVICES)
        assert "debug" in run("site", "log-level", "manager", "debug")
        run("workload", "reload")
