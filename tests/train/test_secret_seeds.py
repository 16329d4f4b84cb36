"""The seeds of a real device, which the server cannot compute."""

import random
import stat
from itertools import count
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.train.seeds import seed_all, seed_of
from roost.train.task_seeds import TaskSeeds
from roost.train.tasks import LOCAL_BASELINE, TaskSource

from .device import PROPLET, ScriptTask, run, warm_script
from .in_process import trainer_for

pytestmark = pytest.mark.extra

BASE = {"w": np.zeros(3)}
OLD_PROPLET = {"ROOST_PUBLIC_SEEDS": ""}
DEVICE = {**OLD_PROPLET, "ROOST_PROGRAM_SECRET": "ab" * 32, "ROOST_VERSION_SECRET": "cd" * 32}
PUBLIC_SPLIT = seed_of("None", PROPLET)
SCRIPT = """
import numpy as np
import roost.train as fl

model, split, seed = {"w": np.zeros(3)}, np.random.random(), fl.seed()
with fl.round(model, samples=1):
    model["w"][:] = split, seed, np.random.random()
"""


class Device:
    """A device whose tasks run in this process."""

    def __init__(self, folder: Path) -> None:
        self.folder, self._numbers = folder, count()

    def task(self, base: Any = BASE, **fields: Any) -> ScriptTask:
        """Create a task."""
        return ScriptTask(self.folder / f"task-{next(self._numbers)}", base, **fields)

    def draw(self, environ: dict[str, str] = DEVICE, **fields: Any) -> tuple[float, float, int]:
        """Run a round, and return what it draws from Python, NumPy and `fl.seed`."""
        fl, model = trainer_for(self.task(**fields), **environ), {"w": np.zeros(3)}
        with fl.round(model, samples=1):
            model["w"] += 1 + len(dict(fl.settings))
            return random.random(), np.random.random(), fl.seed()  # noqa: NPY002

    def split(self, environ: dict[str, str] = DEVICE, **fields: Any) -> int | bytes:
        """Return the seed of a task's setup code."""
        variables = {**self.task(**fields).environ, "ROOST_KEPT": str(self.folder), **environ}
        return TaskSeeds(TaskSource(variables).first(), variables).for_setup(PROPLET)


@pytest.fixture
def device(tmp_path: Path) -> Device:
    return Device(tmp_path)


@pytest.mark.parametrize("environ", [DEVICE, OLD_PROPLET], ids=["proplet", "old proplet"])
def test_server_cannot_compute_the_noise(device: Device, tmp_path: Path, environ: Any) -> None:
    """SEED-001, SEED-003, SEED-007."""
    public, secret = device.draw({}), device.draw(environ)
    assert public[2] == seed_of("r-1", PROPLET) % 2**31
    assert not {*secret} & {*public}
    assert device.draw(environ) == secret
    other = {name: value[::-1] for name, value in environ.items()}
    assert not {*secret} & {*Device(tmp_path / "other").draw(other)}


def test_request_cannot_select_public_seeds_or_the_secret(device: Device) -> None:
    """SEED-001."""
    env = {"ROOST_PUBLIC_SEEDS": "1", "ROOST_VERSION_SECRET": "0", "ROOST_SHARD": "1/2"}
    assert device.draw(env=env) == device.draw()
    assert device.draw(settings={"seed": 1}) != device.draw({}, settings={"seed": 1})
    (device.folder / "elsewhere").mkdir()
    (device.folder / "elsewhere/m.last").touch()
    assert isinstance(device.split(proplet=str(device.folder / "elsewhere")), bytes)


def test_other_inputs_get_other_noise(device: Device, monkeypatch: pytest.MonkeyPatch) -> None:
    """SEED-003. Otherwise the difference of two updates would have no noise."""
    changes = [
        {},
        {"number": 2},
        {"base": {"w": np.ones(3)}},
        {"settings": {"scale": 0}},
        {"settings": {"proximal_mu": 1}},
        {"proplet": "other"},
    ]
    draws = [device.draw(**change) for change in changes]
    monkeypatch.setenv("ROOST_PROJECT_DIGEST", "sha256:" + "0" * 64)
    assert len({*draws, device.draw()}) == len(changes) + 1


def test_quantized_base_cannot_claim_another_models_noise(device: Device) -> None:
    """SEED-003."""
    copies = [{"w": np.full(3, value, np.int8)} for value in (1, 2)]
    label = {"scale.w": "0.5", "digest": "0" * 64}
    assert len({device.draw(base=copy, metadata=label) for copy in copies}) == 2


def test_explicit_seed_repeats_an_experiment_on_the_same_device(device: Device) -> None:
    """SEED-003."""
    first, second = (
        device.draw(settings={"seed": 1}, env={"ROUND_ID": f"{name}:0001"}) for name in "ab"
    )
    assert first == second


def test_local_baseline_reuses_the_seeds_of_its_round(device: Device) -> None:
    """SEED-005."""

    def repeat(**settings: float) -> tuple[float, float, int]:
        step = {LOCAL_BASELINE: {"previous": 0, "round": 2, "steps": 0}, "proximal_mu": 0}
        env = {"ROUND_ID": "e:0002.local"}
        return device.draw(settings=step | settings, env=env, args=("evaluate", "held_out"))

    settings, base = {"lr": 0.1, "proximal_mu": 0.5}, {"w": np.ones(3)}
    trained = device.draw(base=base, number=2, settings=settings, env={"ROUND_ID": "e:0002"})
    assert repeat(lr=0.1) == trained
    assert repeat(lr=0.0) != trained


def test_split_is_secret_and_depends_only_on_the_requested_seed(device: Device) -> None:
    """SEED-004."""
    first = device.split()
    assert isinstance(first, bytes)
    device.draw()
    edited = DEVICE | {"ROOST_VERSION_SECRET": "ef" * 32}
    assert device.split(edited, number=2, settings={"lr": 1}) == first
    assert device.split(env={"MODEL_URI": "fl/models/other_v3"}) == first
    assert device.split(settings={"seed": 1}) != first


def test_model_keeps_the_public_split_that_it_was_trained_with(device: Device) -> None:
    """SEED-004."""
    device.draw({})
    for number in (2, 3):
        assert device.split(number=number) == PUBLIC_SPLIT
        assert device.draw(number=number)[2] != seed_of(f"r-{number}", PROPLET) % 2**31
    assert isinstance(device.split(env={"MODEL_URI": "fl/models/new_v0"}), bytes)


@pytest.mark.parametrize("order", [(OLD_PROPLET, DEVICE), (DEVICE, OLD_PROPLET)])
def test_split_outlasts_an_upgrade_or_rollback_of_the_proplet(device: Device, order: Any) -> None:
    """SEED-007."""
    assert device.split(order[0]) == device.split(order[1])
    assert stat.S_IMODE((device.folder / ".secret").stat().st_mode) == 0o600


def test_split_needs_no_writable_folder(device: Device, capsys: Any) -> None:
    (device.folder / "file").touch()
    unwritable = {"ROOST_KEPT": str(device.folder / "file/kept")}
    assert device.split(DEVICE | unwritable) == device.split()
    assert isinstance(device.split(OLD_PROPLET | unwritable), bytes)
    assert "make its folder writable" in capsys.readouterr().out


@pytest.mark.new_interpreters
def test_warm_process_draws_what_a_new_one_does(device: Device) -> None:
    """SEED-003, SEED-004. A seed that the setup read must not serve another base model."""
    (script := device.folder / "train.py").write_text(SCRIPT)
    command, env = ("-m", "roost.train", str(script)), {"ROUND_ID": "e:0001"}
    evaluation = device.task({"w": np.ones(3)}, env=env, args=("evaluate", "held_out"))
    warm, cold, later = device.task(env=env), device.task(env=env), device.task(number=2)
    with warm_script(command, evaluation, **DEVICE) as process:
        process.await_done()
        process.run_task(warm)
        process.run_task(later)
    with warm_script(command, cold, **DEVICE) as process:
        process.await_done()
    first, repeated, second = (task.updated_tensors()["w"] for task in (warm, cold, later))
    assert first.tolist() == repeated.tolist()
    assert (first == second).tolist() == [True, False, False]
    assert first[0] != np.random.RandomState(PUBLIC_SPLIT % 2**32).random()


def test_edited_module_changes_the_noise_but_a_replay_does_not(device: Device) -> None:
    """SEED-003, SEED-005."""
    (script := device.folder / "train.py").write_text(f"import helper\n{SCRIPT}")

    def draw(helper: str, **environ: str) -> list[float]:
        (device.folder / "helper.py").write_text(helper)
        task = device.task()
        assert run(script, task, **DEVICE, **environ).returncode == 0
        return task.updated_tensors()["w"][1:].tolist()

    assert draw("scale = 1") != draw("scale = 10") == draw("scale = 100", ROOST_DEBUG="1")


def test_secret_fills_the_whole_state_of_each_generator(torch: Any) -> None:
    """SEED-002."""
    seed_all(b"secret")
    state, drawn = torch.get_rng_state(), torch.rand(700)
    words = [
        random.getstate()[1][:624],
        np.random.get_state()[1].tolist(),  # noqa: NPY002
        np.frombuffer(state.numpy().tobytes(), np.uint64, 624, 24).tolist(),
    ]
    for generator in words:  # A 32-bit seed yields each word from the one before.
        assert generator[2] != (1812433253 * (generator[1] ^ generator[1] >> 30) + 2) % 2**32
    assert len({generator[5] for generator in words}) == 3
    seed_all(b"secret")
    assert torch.equal(torch.rand(700), drawn)
    torch.manual_seed(torch.initial_seed())
    assert not torch.equal(torch.rand(700), drawn)
