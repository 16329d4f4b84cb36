"""A script that keeps its state equals FedAvg over clients that are long-lived objects."""

import runpy
import sys
from pathlib import Path

import numpy as np
import pytest
from roost.simulation import simulate
from roost.site.state_dir import StateDir
from roost.train.weights.model_files import read_model

from tests.support.cli import up
from tests.support.ports import free_port

torch = pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.thorough]

DEVICES, ROUNDS = 2, 5
SCRIPT = """
import itertools
import numpy as np
import torch
import roost.train as fl

class Client:
    def __init__(self, index):
        x = torch.randn(30 + 20 * index, 3, generator=torch.Generator().manual_seed(index))
        data = torch.utils.data.TensorDataset(x, x.sum(1, keepdim=True) + index)
        self.net = torch.nn.Linear(3, 1)
        for parameter in self.net.parameters():
            torch.nn.init.zeros_(parameter)
        self.opt = torch.optim.AdamW(self.net.parameters(), 0.1)
        self.schedule = torch.optim.lr_scheduler.CosineAnnealingLR(self.opt, 20)
        self.noise, order = np.random.default_rng(index), torch.Generator().manual_seed(7)
        self.loader = torch.utils.data.DataLoader(data, 8, shuffle=True, generator=order)

    def train(self):
        for x, y in itertools.islice(self.loader, 3):
            self.opt.zero_grad()
            ((self.net(x + self.noise.normal(0, 0.1)) - y) ** 2).mean().backward()
            self.opt.step()
            self.schedule.step()

if __name__ == "__main__":
    c = Client(fl.partition()[0])
    {}
        c.train()
"""
KEEP = "keep=[c.opt, c.schedule, c.noise, c.loader.generator]"
BLOCK = "with fl.round(c.net, samples=len(c.loader.dataset), {}):"
LOOP = "for _ in fl.rounds(c.net, samples=len(c.loader.dataset), {}):"


def write_script(line, keep=KEEP):
    Path("study.py").write_text(SCRIPT.format(line.format(keep)))


def script_warnings(run):
    return [notice.text for notice in run.notices if notice.code in ("script", "lr_schedule")]


def check_against_plain_fedavg(model):
    clients = list(map(runpy.run_path("study.py")["Client"], range(DEVICES)))
    sizes = [len(client.loader.dataset) for client in clients]
    for _ in range(ROUNDS):
        for client in clients:
            client.train()
        states = [client.net.state_dict() for client in clients]
        mean = {n: np.average([s[n].numpy() for s in states], 0, sizes) for n in states[0]}
        for client in clients:
            client.net.load_state_dict({name: torch.tensor(value) for name, value in mean.items()})
    for name, value in mean.items():
        np.testing.assert_allclose(model[name], value, atol=1e-6)


def test_the_notice_has_the_line_that_a_simulation_needs(tmp_path, monkeypatch):
    """CSTATE-001, CSTATE-003."""
    monkeypatch.chdir(tmp_path)
    write_script(BLOCK, keep="")
    restart, lost = script_warnings(simulate("study.py", devices=DEVICES, rounds=2))
    assert "(CosineAnnealingLR) restarts in every round" in restart
    assert "`keep=[c.opt, c.noise, c.loader.generator]`" in lost
    for line in (BLOCK, LOOP):
        write_script(line)
        run = simulate("study.py", devices=DEVICES, rounds=ROUNDS)
        assert not script_warnings(run)
        check_against_plain_fedavg(run.model)


@pytest.mark.parametrize(("line", "options"), [(BLOCK, ()), (LOOP, ("--stay",))], ids=["", "stay"])
def test_devices_continue_after_a_restart(roost, tmp_path, line, options):
    """CSTATE-001."""
    tmp_path.chmod(0o755)
    write_script(line)
    state, port = StateDir.at(tmp_path / "state"), free_port()

    def run(*words, command=()):
        result = roost(*words, "--state", state.root, *command)
        assert result.code == 0, result

    for rounds in (2, ROUNDS - 2):
        with up(state, "--proplets", DEVICES, "--port", port):
            run("program", "allow", "study", *options, command=("--", sys.executable, "study.py"))
            run("experiment", "start", "--program", "study", "--rounds", rounds)
            run("model", "pull", "latest", "--model", "study", "-o", f"after-{rounds}.safetensors")
    check_against_plain_fedavg(read_model(Path(f"after-{ROUNDS - 2}.safetensors")))
