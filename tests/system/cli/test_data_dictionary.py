"""The data dictionary guide as printed, on three enrolled devices whose exports differ."""

import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import statsmodels.formula.api as smf
from roost.client import connect
from roost.client.state.queries import model_index

from tests.support.enrolled_devices import up
from tests.support.ports import free_port
from tests.support.processes import Process
from tests.support.tutorial import Page
from tests.support.waiting import DEADLINE_S, wait_until

pytestmark = [pytest.mark.extra, pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]

PAGE = Page("../guides/statistics/data-dictionary.md")
SHELL = PAGE.commands
SITES = ("north", "south", "west")
IMPORT = 'roost data import export.csv --dictionary trial --partner "$(cat partners.txt)" --yes'
# Root has one device folder per machine. Devices run `roost-board`, which lacks NumPy.
ON_DEVICE = """roost() { python -c '
import pathlib, sys
sys.modules["numpy"] = None
from roost.site import state_dir
state_dir.SYSTEM_DEVICE_DIR = pathlib.Path(".roost/board").absolute()
from roost.cli.app import main
sys.exit(main(sys.argv[1:]))' "$@"; }
"""


def start(folder, code, **options):
    env = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    return Process(
        ["bash", "-ec", code], cwd=folder, env=env, text=True, stdin=subprocess.DEVNULL, **options
    )


def run(folder, code, status=0):
    code = ON_DEVICE + code if folder.name in SITES else code
    with start(folder, code, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        output = process.communicate(timeout=DEADLINE_S)[0]
    assert process.returncode == status, output
    return output


def wait_for_presences(home, text):
    with connect(state=home).wire() as wire:
        wait_until(
            lambda: sum(text in m.payload for m in wire.collect("proplets/+/presence")),
            f"{len(SITES)} presences contain {text!r}",
            accept=lambda found: found >= len(SITES),
        )


def write_exports(home):
    """Write each site's export in its own coding, and return the pooled table."""
    number = np.arange(180)
    pooled = pd.DataFrame({
        "patient": number, "sex": np.where(number % 2, "male", "female"),
        "weight": 40.0 + number * 37 % 61, "enrolled": "2024-03-04", "died": (number % 7 < 2) * 1,
    })  # fmt: skip
    pooled.loc[3, "weight"] = np.nan
    north, south, west = (pooled[start : start + 60] for start in (0, 60, 120))
    north.assign(
        sex=north.sex.str[0].str.upper(),
        weight=(north.weight / 0.45359237).astype(object).where(north.weight.notna(), "999"),
        enrolled="03/04/2024",
        died=north.died + 1,
    ).rename(columns={"weight": "Weight (lb)"}).to_csv(home / "north/export.csv", index=False)
    south.assign(enrolled="04.03.2024", died=np.where(south.died, "ja", "nein")).rename(
        columns={"weight": "Gewicht"}
    ).to_csv(home / "south/export.csv", index=False, sep=";", decimal=",")
    west.rename(columns={"weight": "weight_kg"}).to_csv(home / "west/export.csv", index=False)
    return pooled


def test_three_codings_give_the_pooled_model_after_a_server_restart(tmp_path):
    """DICT-003, DICT-015, DICT-022, DICT-023."""
    north, south, west = folders = [tmp_path / site for site in SITES]
    server = ("--listen", f"127.0.0.1:{free_port(others=2)}", "--proplets", 0)
    server += ("--port", free_port(), "--state", tmp_path / ".roost")
    with up(*server):
        printed = {"publish": run(tmp_path, SHELL["publish"])}
        with connect(state=tmp_path).wire() as wire:
            assert (
                model_index(wire).find("fl/models/trial_dictionary_v0").architecture == "dictionary"
            )
    (tmp_path / ".roost/broker/mosquitto.db").unlink(missing_ok=True)
    with up(*server), ExitStack() as devices:
        for folder in folders:
            folder.mkdir()
            invitation = run(tmp_path, f"roost device invite {folder.name}")
            url = re.search(r"roost-join://[^'\s]*", invitation)[0]
            join = f"exec roost device join --run --dir .roost/board '{url}' > log 2>&1"
            devices.callback(devices.enter_context(start(folder, join)).terminate)
        pooled = write_exports(tmp_path)
        run(tmp_path, "roost user add alice --role analyst")
        alice = tmp_path / ".roost/broker/people/alice.env"
        wait_for_presences(tmp_path, b'"sums"')
        partners = "".join(run(folder, SHELL["fingerprint"]) for folder in folders)
        for folder in folders:
            (folder / "partners.txt").write_text(partners)
        printed["check"] = run(north, SHELL["check"], status=2)
        printed["accept"] = run(north, SHELL["accept"])
        run(north, SHELL["update"])
        run(south, f"{IMPORT} --rename Gewicht=weight --unit weight=kg")
        run(west, IMPORT)
        wait_for_presences(tmp_path, b"trial@0")
        printed["analyze"] = run(tmp_path, f"set -a; . {alice}; {SHELL['analyze']}")
        printed["sent"] = run(north, SHELL["sent"])
        heaviest = f"weight > {pooled.weight.max() - 0.01:.2f}"
        narrow = f"roost stats describe weight --dataset trial --where '{heaviest}'"
        run(tmp_path, f"set -a; . {alice}; {narrow}", status=1)
        logs = "".join(run(folder, SHELL["sent"]) for folder in folders)
        assert re.search(r"filter: \(weight > .*refused: ", logs)
        refused = run(tmp_path, SHELL["analyze"], status=1)
        training = run(tmp_path, "roost round start --dataset trial", status=1)  # No consent.
        assert "conform to the data dictionary: trial@0" in training
        assert "trial@0" in run(tmp_path, SHELL["publish"])
        assert "trial@1" in run(tmp_path, SHELL["publish"].replace("250", "300"))
    assert "an unidentified user may not ask" in refused
    assert len(printed["sent"].splitlines()) == 1
    PAGE.check("publish", printed["publish"])
    PAGE.check("check", printed["check"])
    PAGE.check("accept", printed["accept"])
    PAGE.check("analyze", printed["analyze"])
    PAGE.check("sent", printed["sent"])
    fit = smf.logit("died ~ weight + sex", pooled[pooled.weight > 55]).fit(disp=False)
    assert re.search(rf"weight +{fit.params['weight']:.4g} ", printed["analyze"])
