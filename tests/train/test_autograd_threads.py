"""Training after PyTorch has started autograd threads, which make `backward()` fail in a fork.

PyPI's default build starts them after `torch.export`, even without a GPU. A CPU build never does.
"""

from importlib.util import find_spec

import numpy as np
import pytest

from .device import ScriptTask, warm_script
from .test_dp_sgd import COST, cost_of, outputs, private_task, write_script

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not find_spec("opacus"), reason="SKIPPED LOUDLY: run `make torch`"),
]
BASE = {"weight": np.zeros((2, 4), np.float32), "bias": np.zeros(2, np.float32)}
EXPORT = """
import torch
model = torch.nn.Linear(4, 2)
torch.export.export(model, (torch.zeros(1, 4),))
"""
PRIVATE = f"""
import roost.train as fl
{EXPORT}
rows = torch.utils.data.TensorDataset(torch.randn(200, 4), torch.arange(200) % 2)
for _ in fl.rounds(model, samples=len(rows)):
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    for x, y in fl.private(model, optimizer, torch.utils.data.DataLoader(rows)):
        optimizer.zero_grad()
        x = x - x.mean(0) if fl.settings.get("dp_sgd")["steps"] == 3 else x
        torch.nn.functional.cross_entropy(model(x), y).backward()
        optimizer.step()
"""
USES_LIBRARY = """
import torch
import roost.train as fl
from library import model

with fl.round(model, samples=1):
    model.zero_grad()
    model(torch.ones(4)).sum().backward()
    torch.optim.SGD(model.parameters(), lr=1).step()
"""


def test_later_private_rounds_train_and_are_still_checked(tmp_path):
    first, second = (private_task(tmp_path / str(number), BASE, number=number) for number in (1, 2))
    with_batch_statistics = private_task(tmp_path / "3", BASE, number=3, dp={"steps": 3})
    with warm_script(write_script(tmp_path, PRIVATE), first) as process:
        process.await_done()
        process.run_task(second)
        assert (outputs(second), cost_of(second)) == ({"update", "cost"}, COST)
        with pytest.raises(AssertionError, match="depends on the other rows"):
            process.run_task(with_batch_statistics)
    assert "update" not in outputs(with_batch_statistics)


@pytest.mark.new_interpreters
def test_library_that_starts_autograd_threads_is_not_preloaded(tmp_path, tmp_path_factory):
    libraries = tmp_path_factory.mktemp("libraries")
    (libraries / "library.py").write_text(EXPORT + "model(torch.ones(4)).sum().backward()\n")
    task = ScriptTask(tmp_path / "task", BASE)
    command = ("-m", "roost.train", str(write_script(tmp_path, USES_LIBRARY)))
    with warm_script(command, task, PYTHONPATH=str(libraries)) as process:
        process.await_done()
    assert task.updated_tensors()["bias"].tolist() == [-1, -1]
