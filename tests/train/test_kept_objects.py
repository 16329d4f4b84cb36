"""Objects in `keep` continue from the last round that counted (CSTATE-001, CSTATE-002)."""

import json
import random
from contextlib import suppress
from pathlib import Path

import numpy as np
import pytest
from roost.coordinator.core.model.ancestry import Ancestry
from roost.train import InvalidModelError, UsageError
from roost.train.checkpoints.checkpoint_state import state_of
from roost.train.state.client_state import ClientState
from roost.train.tasks import LOCAL_BASELINE, TaskSource

from tests.train.device import PROPLET, ScriptTask, warm_script
from tests.train.in_process import run_round, trainer_for
from tests.train.test_dp_sgd import DP

torch = pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
lr_scheduler = torch.optim.lr_scheduler

W = {"w": np.zeros(1)}
LOOP = """
import numpy as np
import roost.train as fl

model, counters = {"w": np.zeros(1)}, {"rounds": 0}
for _ in fl.rounds(model, samples=1, keep=[counters]):
    counters["rounds"] += 1
    model["w"] += counters["rounds"]
"""
HISTORIES = {
    "counted": (["counted"] * 3, [1, 2, 3]),
    "first failed": (["failed", "counted", "counted"], [1, 1, 2]),
    "failed twice": (["counted", "failed", "failed", "counted"], [1, 2, 2, 2]),
    "late": (["counted", "late", "counted"], [1, 2, 2]),
    "not sampled": (["counted", "absent", "counted"], [1, 2]),
}


def tasks_of(folder, fates, base=W, name="e", **more):
    """Yield the device's tasks in an experiment whose rounds end as given."""
    history = Ancestry()
    for number, fate in enumerate(fates, 1):
        round_id = f"{name}:{number:04}"
        if fate != "absent":
            label, env = {"roost_ancestry": history.encode()}, {"ROUND_ID": round_id}
            version = history.rounds + 1
            yield ScriptTask(
                folder / f"{name}{number}", base, version, metadata=label, env=env, **more
            )
        if fate != "failed":
            late = [(PROPLET, round_id)] * (fate == "late")
            history = history.extended(round_id, [PROPLET] * (fate == "counted"), late)


def count_round(task):
    """Run a task as a new process would, and return the kept counter."""
    model, counters = {"w": np.zeros(1)}, {"rounds": 0}

    def train(_fl):
        counters["rounds"] += 1
        model["w"] += counters["rounds"]

    run_round(task, model, train, keep=[counters])
    return counters["rounds"]


@pytest.mark.parametrize(("fates", "counts"), HISTORIES.values(), ids=HISTORIES)
def test_state_continues_from_the_last_counted_round(tmp_path, fates, counts):
    assert [count_round(task) for task in tasks_of(tmp_path, fates)] == counts
    assert [count_round(task) for task in tasks_of(tmp_path, ["counted"], name="fresh")] == [1]


def test_a_process_that_stays_forgets_rounds_that_did_not_count(tmp_path):
    (script := tmp_path / "train.py").write_text(LOOP)
    tasks = list(tasks_of(tmp_path, ["failed", "counted", "late", "counted"]))
    with warm_script(script, tasks[0]) as process:
        process.await_done()
        for task in tasks[1:]:
            process.run_task(task)
    assert [task.updated_tensors()["w"][0] for task in tasks] == [1, 1, 2, 2]


def test_a_local_baseline_has_separate_state(tmp_path):
    def alone(previous):
        step = {LOCAL_BASELINE: {"previous": previous, "round": previous + 1, "steps": 0}}
        env = {"ROUND_ID": f"e:000{previous + 1}.local"}
        return ScriptTask(tmp_path / f"l{previous}", W, 1, step, ("evaluate",), env=env)

    first, second = tasks_of(tmp_path, ["counted"] * 2)
    tasks = first, alone(0), alone(1), alone(2), second
    assert list(map(count_round, tasks)) == [1, 1, 2, 3, 2]


class Client:
    """A PyTorch script with every kind of state. The layer is large enough to be streamed."""

    def __init__(self, lr=0.1):
        torch.manual_seed(0)
        self.net, self.offset = torch.nn.Linear(40, 40), torch.zeros(40, requires_grad=True)
        self.optimizer = torch.optim.Adam([*self.net.parameters(), self.offset], lr)
        self.scheduler = lr_scheduler.StepLR(self.optimizer, 2, 0.5)
        self.scaler = torch.amp.GradScaler("cpu", growth_interval=2)
        self.generators = (
            torch.Generator().manual_seed(1),
            np.random.default_rng(2),
            np.random.RandomState(3),
            random.Random(4),
        )

    def train(self, _fl=None):
        """Take one step."""
        x = torch.randn(4, 40, generator=self.generators[0])
        target = sum(generator.random() for generator in self.generators[1:])
        self.optimizer.zero_grad()
        self.scaler.scale(((self.net(x) + self.offset - target) ** 2).mean()).backward()
        self.scaler.step(self.optimizer)
        self.scaler.update()
        self.scheduler.step()

    def weights(self, prefix=""):
        """Return a copy of the shared parameters."""
        return {prefix + name: v.numpy().copy() for name, v in self.net.state_dict().items()}


@pytest.mark.parametrize("prefix", ["", "net."], ids=["objects", "names"])
def test_restarted_scripts_equal_one_object_that_keeps_its_state(tmp_path, capsys, prefix):
    reference, base = Client(), Client().weights(prefix)
    for task in tasks_of(tmp_path, ["counted"] * 4, base):
        client = Client()
        others = [client.scheduler, client.scaler, client.generators]
        model, keep = client.net, [client.optimizer, client.offset, *others]
        if prefix:
            model = {"net": client.net, "h": [client.offset], "opt": client.optimizer}
            keep = ["h.*", "opt.*", *others]
        run_round(task, model, client.train, keep=keep)
        reference.train()
        np.testing.assert_equal(task.updated_tensors(), reference.weights(prefix))
        assert client.scaler.get_scale() == reference.scaler.get_scale()
        base.update(task.updated_tensors())
    assert capsys.readouterr().out == ""


def test_bf16_layers_and_optimizer_state_continue_exactly(tmp_path):
    def build():
        torch.manual_seed(0)
        net = torch.nn.ModuleDict({name: torch.nn.Linear(64, 64) for name in ("body", "head")})
        net["head"].bfloat16()
        return net, torch.optim.SGD(net["head"].parameters(), 0.1, momentum=0.9)

    def step(net, optimizer):
        optimizer.zero_grad()
        net["head"](torch.ones(64, dtype=torch.bfloat16)).square().mean().backward()
        optimizer.step()
        net["body"].bias.data += 1

    reference = build()
    base = {f"body.{n}": v.numpy().copy() for n, v in reference[0]["body"].state_dict().items()}
    for task in tasks_of(tmp_path, ["counted"] * 3, base):
        net, optimizer = own = build()
        run_round(task, net, lambda _, own=own: step(*own), keep=["head.*", optimizer])
        step(*reference)
        assert torch.equal(net["head"].weight, reference[0]["head"].weight)


@pytest.mark.parametrize("kept", [["scheduler"], ["scheduler", "optimizer"]], ids=len)
def test_a_schedule_continues_from_a_learning_rate_that_the_script_changed(tmp_path, kept):
    rates = []
    tasks = tasks_of(tmp_path, ["counted"] * 5, Client().weights())
    for task, lr in zip(tasks, (1, 1, 1, 8, 8), strict=True):
        client = Client(lr)

        def train(_fl, client=client):
            rates.append(client.optimizer.param_groups[0]["lr"])
            assert client.scheduler.get_last_lr() == rates[-1:]
            client.train()

        run_round(task, client.net, train, keep=[getattr(client, name) for name in kept])
    assert rates == [1, 1, 0.5, 4, 2]


def test_the_guides_schedule_decays(tmp_path, capsys):
    guide = Path(__file__).parents[2] / "docs/guides/training/client-state.md"
    code = guide.read_text("utf-8").split("```python")[1].split("```")[0]
    base = {"weight": np.zeros((1, 1), np.float32), "bias": np.zeros(1, np.float32)}
    for task in tasks_of(tmp_path, ["counted"] * 3, base):
        exec(code.replace("import roost.train as fl", ""), {"fl": trainer_for(task)})
    lines = [line for line in capsys.readouterr().out.splitlines() if line.startswith("{")]
    assert [json.loads(line)["lr"] for line in lines] == pytest.approx([0.1, 0.1, 0.01])


def test_modules_and_arrays_are_shared_together(tmp_path):
    net = torch.nn.BatchNorm1d(1)
    model = {"nets": [net], "scale": np.ones(1)}
    first = run_round(ScriptTask(tmp_path / "0"), model, print).initial_model()
    assert "nets.0.running_var" in first.metadata["non_trainable"]
    base = {name: np.full(1, 5, array.dtype) for name, array in first.tensors.items()}
    task = run_round(ScriptTask(tmp_path / "1", base), model, lambda _fl: net.bias.data.add_(1))
    assert (model["scale"][0], task.updated_tensors()["nets.0.bias"][0]) == (5, 6)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (lambda c: ({"net": c.net, "opt": c.optimizer}, ()), "averaged; add keep='opt'"),
        (lambda c: ({"net": c.net, "opt": c.optimizer.state_dict()}, "opt.*"), "optimizer itself"),
        (lambda c: (c.net, c.net.bias), "as in keep='bias'"),
        (lambda c: ({"a": c.net}, [c.net]), r"as in keep='a\.\*'"),
        (lambda c: (c.net, iter(int, 1)), "iterators inside the round's block"),
        (lambda c: (c.net, [c]), "cannot save the state of a Client; pass name patterns"),
        (lambda c: (c.net, [{"f": lambda: c}]), "cannot save the state of the dict"),
    ],
)
def test_a_mistake_names_its_fix_and_submits_nothing(tmp_path, arguments, message):
    client = Client()
    model, keep = arguments(client)
    with pytest.raises((UsageError, InvalidModelError), match=message):
        run_round(ScriptTask(tmp_path / "t", client.weights()), model, client.train, keep=keep)
    assert not (tmp_path / "t/out/update").exists()


def test_a_request_cannot_choose_the_file_that_is_unpickled(tmp_path):
    with pytest.raises(UsageError, match="is not a plain name"):
        count_round(ScriptTask(tmp_path / "t", W, proplet="../other"))


def test_a_checkpoint_includes_the_kept_objects(tmp_path):
    task = ScriptTask(tmp_path / "t", W, settings={"checkpoint_s": 0})
    for killed_at in (2, None):
        model, seen = {"w": np.zeros(1)}, []
        fl = trainer_for(task, ROOST_CHECKPOINT=str(tmp_path), ROOST_DATA="")
        with suppress(InterruptedError), fl.round(model, samples=1, keep=[seen]):
            for epoch in fl.epochs(3):
                if epoch == killed_at:
                    raise InterruptedError
                seen.append((epoch, killed_at))
    assert seen == [(0, 2), (1, 2), (2, None)]


def test_private_rounds_continue_only_their_own_fixed_schedules(tmp_path):
    def run(stored, settings, *, plateau=False):
        client, state = Client(), ClientState()
        objects = {"Adam#1": client.optimizer, "StepLR#1": client.scheduler}
        if plateau:
            objects["Plateau#1"] = lr_scheduler.ReduceLROnPlateau(client.optimizer)
        task = TaskSource(ScriptTask(tmp_path, W, settings=settings).environ).first()
        state.select(objects, task, may_repeat=False)
        state.restore(stored)
        found = client.scheduler.last_epoch, len(client.optimizer.state), state.dropped
        client.train()
        return found, state.encode()

    found, private = run(run({}, {})[1], {"dp_sgd": DP})
    assert found == (0, 0, ["Adam"])
    assert list(private) == ["roost.private_state/StepLR#1"]
    assert run(private, {"dp_sgd": DP})[0] == (1, 0, ["Adam"])
    assert run(private, {"dp_sgd": DP}, plateau=True)[1] == {}


@pytest.mark.thorough
def test_a_private_script_follows_its_schedule_and_reports_what_restarts(tmp_path):
    (script := tmp_path / "train.py").write_text("""
import roost.train as fl
import torch
net, x = torch.nn.Linear(3, 1, bias=False), torch.randn(200, 3)
optimizer = torch.optim.SGD(net.parameters(), 0.1, momentum=0.9)
scheduler = torch.optim.lr_scheduler.StepLR(optimizer, 1, 0.0)
loader = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(x), batch_size=20)
loader = fl.private(net, optimizer, loader)
for _ in fl.rounds(net, samples=200, keep=[optimizer, scheduler]):
    for (batch,) in loader:
        optimizer.zero_grad()
        net(batch).mean().backward()
        optimizer.step()
    scheduler.step()
""")
    base = {"weight": np.zeros((1, 3), np.float32)}
    tasks = list(tasks_of(tmp_path, ["counted"] * 2, base, settings={"dp_sgd": DP}))
    for task in tasks:
        with warm_script(script, task) as process:
            process.await_done()
            last = json.loads(process.finish()[0].splitlines()[-1])
        assert last["warnings"][0].endswith("start afresh in every round: SGD")
    assert [task.updated_tensors()["weight"].any() for task in tasks] == [True, False]


@pytest.mark.parametrize("library", [np, torch])
def test_the_state_of_another_shape_is_not_broadcast_into_an_array(library):
    saved, target = state_of(library.ones(3)).get(), library.zeros((2, 3))
    with pytest.raises(UsageError, match=r"shape \(3,\).*\(2, 3\)"):
        state_of(target).put(saved)
    assert not target.any()
