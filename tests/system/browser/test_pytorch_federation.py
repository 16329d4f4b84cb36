"""A PyTorch CNN trains on a proplet without PyTorch, a phone browser and a PyTorch script."""

import json
import runpy
import shutil
from functools import partial
from pathlib import Path

import numpy as np
import pytest
import roost.train as fl
from roost.client import connect
from roost.client.digits import demo_partitions, write_xy
from roost.client_wasm import guest_digest
from roost.site.state_dir import StateDir

from benchmarks.usecases.pytorch_only import federate
from tests.support.cli import up
from tests.support.ports import free_port
from tests.system.docs.test_privacy_budgets import Owner

from .conftest import Phone
from .webdriver import Browser, missing_requirement, running

pytestmark = [pytest.mark.system, pytest.mark.thorough, pytest.mark.slow, pytest.mark.extra]

SCRIPT = Path(__file__).parents[3] / "examples/images/train.py"
NET = """
from torch import nn

class Net(nn.Sequential):
    def __init__(self):
        super().__init__(
            nn.Unflatten(1, (1, 8, 8)), nn.Conv2d(1, 8, 3, padding=1), nn.ReLU(), nn.MaxPool2d(2),
            nn.Flatten(), nn.Linear(8 * 4 * 4, 10),
        )
"""
ROUNDS = 6
#: One batch holds all of a device's samples, so the result does not depend on their order.
SETTINGS = {"lr": 0.25, "epochs": 15, "batch_size": 2000, "holdout": 0}


def join_with_table(browser: Browser, link: str, x: np.ndarray, y: np.ndarray) -> None:
    """Pair the phone, and give it the digits as a table of pixels."""
    header = ",".join([*(f"pixel{index}" for index in range(x.shape[1])), "digit"])
    rows = [",".join(map(str, [*pixels, label])) for pixels, label in zip(x, y, strict=True)]
    phone = Phone(browser, site=None, device="phone")
    browser.open(link)
    browser.await_phase("invited")
    browser.click("start")
    browser.click("data-csv")
    phone.put_file("csv-file", "digits.csv", "\n".join([header, *rows]))
    browser.when("document.querySelector('[data-testid=csv-label]').innerText.includes('digit')")
    browser.type("csv-label", "digit")
    browser.click("csv-use")
    summary = "document.querySelector('[data-testid=data-text]').innerText"
    browser.when(f"{summary}.includes(args[0])", f"{len(y)} rows")
    phone.plug_in()


def test_a_mixed_fleet_matches_pytorch_alone(tmp_path, monkeypatch):
    """GUEST-080, GUEST-087, GUEST-088."""
    torch = pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
    if (lacking := missing_requirement("chromium")) is not None:
        pytest.skip(f"SKIPPED LOUDLY: no chromium: {lacking}")

    user, state = Owner(tmp_path), StateDir.at(tmp_path / ".roost")
    parts, test = demo_partitions(3, seed=0)
    write_xy(state.proplet("proplet-1") / "data/train", parts[0])
    write_xy(state.proplet("proplet-2") / "data/train", parts[1])
    np.save(tmp_path / "x.npy", test.x[:4])
    (tmp_path / "net.py").write_text(NET)
    shutil.copy(SCRIPT, tmp_path)
    hidden = tmp_path / "without-pytorch"
    hidden.mkdir()
    (hidden / "torch.py").write_text("raise ImportError('PyTorch is not installed')")
    monkeypatch.setenv("PYTHONPATH", str(hidden))
    monkeypatch.setenv("ROOST_PHONE_HOST", "127.0.0.1")
    monkeypatch.setenv("ROOST_PHONE_PORT", "0")

    guest = f"blob:operator/{guest_digest()}"
    options = ("--proplets", 2, "--phones", "--port", free_port(), "--dashboard-port", "off")
    with up(state, *options), running("chromium", tmp_path / "browser") as browser:
        monkeypatch.delenv("PYTHONPATH")  # Only the operator and the script can import PyTorch.
        user.run("roost model init --torch net.py:Net --example x.npy --loss cross_entropy")
        link = json.loads(user.run("roost device phone invite phone --json"))["link"]
        join_with_table(browser, link, parts[2].x, parts[2].y)
        user.run(f"""
            roost program allow cnn --on proplet-2 --dataset train --stay -- \\
                "$(which python)" -m roost.train "$PWD/train.py"
            roost experiment start --id mixed --model global_model --program cnn \\
                --image {guest} --on proplet-1,proplet-2,phone --rounds {ROUNDS} \\
                --hyperparams '{json.dumps(SETTINGS)}'
            roost model pull 0 -o initial.safetensors
            roost model pull latest -o trained.safetensors
        """)
        roost = connect(state=state.root)
        outcomes = roost.experiments("mixed").rounds()
        programs = {task.proplet: task.image for task in roost.tasks()}

    assert [outcome.samples for outcome in outcomes] == [sum(map(len, parts))] * ROUNDS
    assert programs == {"proplet-1": guest, "proplet-2": "program:cnn", "phone": guest}

    make_module = runpy.run_path(str(tmp_path / "net.py"))["Net"]
    mixed, expected = make_module(), make_module()
    fl.load(mixed, tmp_path / "trained.safetensors")
    fl.load(expected, tmp_path / "initial.safetensors")
    fit = partial(runpy.run_path(str(SCRIPT))["fit"], settings=SETTINGS)
    federate(expected, [(torch.tensor(p.x), torch.tensor(p.y)) for p in parts], ROUNDS, fit)
    accuracy, expected_accuracy = (
        (module(torch.tensor(test.x)).argmax(1).numpy() == test.y).mean()
        for module in (mixed, expected)
    )
    assert expected_accuracy > 0.75
    assert accuracy == pytest.approx(expected_accuracy, abs=0.02)
    torch.testing.assert_close(mixed.state_dict(), expected.state_dict(), rtol=0, atol=0.01)
