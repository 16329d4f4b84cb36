"""Warnings and errors that a script gets only if they apply."""

import random
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.train import InvalidModelError
from roost.train.frameworks.model_detection import as_model

from tests.train.device import ScriptTask, run
from tests.train.in_process import run_round

BASE = {"w": np.zeros(1)}


@pytest.mark.parametrize("library", [random, np.random])
@pytest.mark.parametrize(
    ("seed", "rounds", "warns"), [(42, (1, 2), True), (42, (1, 1), False), (None, (1, 2), False)]
)
def test_a_constant_seed_in_the_block_is_reported(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    library: Any,
    seed: int | None,
    rounds: tuple[int, int],
    warns: bool,
) -> None:
    """A repeated round and `fl.seed()` cause no warning."""
    for experiment, number in enumerate(rounds):
        run_round(
            ScriptTask(tmp_path / "t", BASE, number, env={"ROUND_ID": f"{experiment}:{number}"}),
            {"w": np.zeros(1)},
            lambda fl: library.seed(seed or fl.seed()),
        )
    assert ("reseeds" in capsys.readouterr().out) == warns


@pytest.mark.parametrize(
    ("sizes", "idle", "warns"),
    [
        ({"0": 5, "1": 5}, ["0"], False),
        (
            {"body": 1, "head0.w": 5, "head0.b": 1, "head1.w": 5, "head1.b": 1},
            ["head1.w", "head1.b"],
            False,
        ),
        ({"0": 5, "1": 1}, ["1"], True),
        ({"0": 5, "1": 5, "2": 5}, ["1"], True),
        ({"0.w": 5, "0.b": 1, "1.w": 5, "1.b": 1}, ["0.b", "1.w", "1.b"], True),
    ],
)
def test_training_one_of_several_equal_models_does_not_warn(
    sizes: dict[str, int], idle: list[str], warns: bool
) -> None:
    """Clustered algorithms such as IFCA train one of several models per round."""
    model = as_model({name: np.zeros(size) for name, size in sizes.items()})
    assert model.diagnose_unchanged(idle, is_whole=False)[0] == idle * warns


@pytest.mark.system
@pytest.mark.parametrize(
    "work",
    [
        "p = context.Process(target=int); p.start(); p.join()",
        "p = context.Pool(1); p.apply(int); p.close(); p.join()",
    ],
)
def test_spawned_worker_does_not_warn_about_a_missing_update(tmp_path: Path, work: str) -> None:
    """The warning would hide the reason for a later failure."""
    (tmp_path / "train.py").write_text(f"""
import multiprocessing, numpy as np, roost.train as fl
if __name__ == "__main__":
    context = multiprocessing.get_context("spawn")
    with fl.round({{"w": np.zeros(1)}}, samples=1):
        {work}
""")
    result = run(tmp_path / "train.py", ScriptTask(tmp_path / "t", BASE))
    assert (result.returncode, result.stderr) == (0, "")


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
def test_compiled_and_parallel_wrappers_add_no_prefix_in_either_order(torch: Any) -> None:
    """Other devices may use neither."""
    layer, parallel = torch.nn.Linear(2, 2), torch.nn.DataParallel
    for module in (
        torch.compile(parallel(layer), backend="eager"),
        parallel(torch.compile(layer, backend="eager")),
    ):
        assert list(as_model(module).views()) == ["weight", "bias"]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore")
def test_sharded_tensor_is_rejected(torch: Any) -> None:
    """Each process holds only one shard."""
    fsdp = pytest.importorskip("torch.distributed.fsdp")
    fake = pytest.importorskip("torch.testing._internal.distributed.fake_pg")
    torch.distributed.init_process_group("fake", store=fake.FakeStore(), rank=0, world_size=2)
    try:
        with pytest.raises(InvalidModelError, match="'weight' is sharded"):
            as_model(fsdp.fully_shard(torch.nn.Linear(2, 2))).views()
    finally:
        torch.distributed.destroy_process_group()
