"""A protected model, with mosquitto, its ACL and real services."""

from functools import partial

import numpy as np
import pytest
from roost.client_wasm import guest_path
from roost.site.login_check import log_in
from roost.site.state_dir import StateDir

from tests.support.cli import roost

from .test_audit import run_as, run_services

__all__ = ["roost"]

pytestmark = [pytest.mark.system, pytest.mark.slow]


def test_an_analysts_version_reaches_production_only_through_an_administrator(
    tmp_path, secured_broker, roost
):
    """MODEL-104, MODEL-105, MODEL-106."""
    run, state = partial(run_as, roost, secured_broker), StateDir.at(tmp_path)
    (data := state.proplet("p1") / "data" / "train").mkdir(parents=True)
    np.save(data / "x.npy", np.eye(64, dtype=np.float32)[:2])
    np.save(data / "y.npy", np.array([0, 1], np.int64))
    for name, role in (("ada", "analyst"), ("cleo", "administrator")):
        run(None, "user", "add", name, "--role", role)
        log_in(secured_broker.settings_of("people", name))

    def refusal(user, *command):
        return run(user, *command, code=1)[-1]["error"]

    with run_services(state, secured_broker, ("manager", "coordinator", "model-server"), ["p1"]):
        # The model is too large for one message, so it reaches the model server as a blob.
        run("ada", "model", "init", "--model", "m", "--arch", "mlp", "--layers", "64,3600,10")
        run("ada", "model", "promote", "m@0")
        assert "analyst ada may not protect" in refusal("ada", "model", "protect", "m")
        run("cleo", "model", "protect", "m")
        training = ("--model", "m", "--on", "p1", "--image", f"file:{guest_path()}")
        start = ("experiment", "start", *training, "--rounds", 1, "--promote", "--dry-run")
        assert "train without --promote" in refusal("ada", *start)
        run("ada", "round", "start", *training)
        with pytest.MonkeyPatch.context() as patch:
            for name, value in secured_broker.settings_of("people", "cleo").items():
                patch.setenv(name, value)
            notes = roost(
                *start[:-2], "--dry-run", "--state", secured_broker.folder.paths.root.parent
            )
        assert "m_v0 instead of version 1, a proposal by analyst ada" in notes.out + notes.err
        run("cleo", "round", "start", *training)
        rows = run("cleo", "model", "list")
        lineage = [(row["parent"], row.get("proposed_by")) for row in rows]
        assert lineage == [(None, None), (0, "ada"), (0, None)]
        assert "ask an administrator" in refusal("ada", "model", "promote", "m@1")

        run("ada", "model", "pull", "m", "-o", "copy.safetensors")
        run("ada", "model", "push", "copy.safetensors", "--model", "copy")
        run("ada", "model", "rollback", "m@0")
        assert "promote m@3`" in refusal("cleo", "model", "promote", "m@latest")
        run("cleo", "model", "promote", "m@3")
        assert run("ada", "model", "show", "m")[0]["production_version"] == 3
