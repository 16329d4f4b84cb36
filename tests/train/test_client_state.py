"""`keep` tensors and round numbers follow the base model's ancestry (PROG-065)."""

from pathlib import Path
from typing import Any

import numpy as np
import pytest
from roost.coordinator.core.model.ancestry import Ancestry
from roost.train import UsageError

from tests.train.device import PROPLET, ScriptTask
from tests.train.in_process import run_round


class Site:
    """The versions of a model, and one device that counts its rounds in a local tensor."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.versions = folder, [Ancestry()]
        self.seen: list[tuple[int, int, float]] = []

    def round(self, round_id: str, base: int, fate: str = "counted") -> int:
        """Run a round, and return the device's counter after training."""
        model, history = {"w": np.zeros(1), "count": np.zeros(1)}, self.versions[base]

        def train(fl: Any) -> None:
            model["count"] += 1
            model["w"] += np.random.random()  # noqa: NPY002 - the round seeds it
            self.seen.append((fl.round_number(), fl.seed(), model["w"][0]))

        if fate != "absent":
            launch = f"{round_id}.reserve1" if fate == "reserve" else round_id
            task = ScriptTask(
                self.folder / round_id.replace(":", "-"),
                {"w": np.zeros(1)},
                base + 1,
                {"seed": 1},
                metadata={"roost_ancestry": history.encode()},
                env={"ROUND_ID": launch},
            )
            run_round(task, model, train, keep="count")
        if fate != "failed":
            counted = [PROPLET] * (fate in ("counted", "reserve"))
            late = [(PROPLET, round_id)] * (fate == "late")
            self.versions.append(history.extended(round_id, counted, late))
        return int(model["count"][0])


def test_a_fresh_run_repeats_round_numbers_and_random_numbers(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The second run has different version numbers."""
    site = Site(tmp_path)
    for name, bases in {"a": (0, 1, 2), "b": (0, 4, 5)}.items():
        assert [site.round(f"{name}:000{n}", base) for n, base in enumerate(bases, 1)] == [1, 2, 3]
    assert site.seen[:3] == site.seen[3:]
    assert [number for number, *_ in site.seen[:3]] == [1, 2, 3]
    assert len({seed for _, seed, _ in site.seen}) == 3
    assert capsys.readouterr().out == ""


@pytest.mark.parametrize(
    ("rounds", "expected"),
    [
        pytest.param([("b:0001", 0, "absent"), ("b:0002", 3)], 1, id="misses the fresh start"),
        pytest.param(
            [("b", 0, "absent"), ("c", 3, "absent"), ("d", 4)], 1, id="misses a whole run"
        ),
        pytest.param([("b", 0), ("c", 3), ("d", 4), ("e", 2)], 3, id="returns to the first run"),
        pytest.param([("a:0003", 2, "failed"), ("b", 2)], 3, id="failed round"),
        pytest.param([("b", 2, "failed"), ("c", 2, "failed"), ("d", 2)], 3, id="two failed rounds"),
        pytest.param(
            [("a:0003", 2, "failed"), ("a:0004", 2, "absent"), ("a:0005", 3)],
            3,
            id="misses the retry",
        ),
        pytest.param([("a:0003", 2, "late"), ("a:0004", 3, "absent"), ("b", 4)], 3, id="straggler"),
        pytest.param([("b", 0, "late"), ("c", 3)], 1, id="straggler in its first round"),
        pytest.param([("a:0003", 2, "reserve"), ("b", 3)], 4, id="reserve"),
        pytest.param([("b", 2, "absent"), ("c", 3)], 3, id="not sampled"),
        pytest.param([("b", 1)], 2, id="rollback"),
    ],
)
def test_state_advances_only_with_updates_in_the_base_model(
    tmp_path: Path, rounds: list[tuple[Any, ...]], expected: int
) -> None:
    """Each case follows two counted rounds."""
    site = Site(tmp_path)
    counters = [site.round(*round_) for round_ in [("a:0001", 0), ("a:0002", 1), *rounds]]
    assert counters[-1] == expected


def test_a_deep_rollback_uses_the_oldest_state_and_warns(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Two states per lineage are retained."""
    site = Site(tmp_path)
    for base in range(5):
        site.round(f"a:000{base + 1}", base)
    assert site.round("b", 1) == 5
    assert "they are from round a:0004" in capsys.readouterr().out


def test_states_of_abandoned_runs_are_bounded(tmp_path: Path) -> None:
    """Two other lineages are retained."""
    site = Site(tmp_path)
    for name in "abcdef":
        site.round(name, 0)
    assert len([*(tmp_path / PROPLET / "m.earlier").iterdir()]) == 2


@pytest.mark.parametrize(
    "keep",
    [
        "persnal*",
        ("personal.bias", "personal"),
        "Personal.*",
        "eprsonal.*",
        "oersonal.*",
        "*.bais",
        "personal_bias",
        "module.personal.*",
        "head.*,personal.*",
    ],
)
@pytest.mark.parametrize("has_base", [False, True])
def test_a_misspelled_keep_pattern_fails_before_anything_is_sent(
    tmp_path: Path, keep: Any, has_base: bool
) -> None:
    """The error suggests the intended name."""
    model = {"w": np.zeros(1), "personal.bias": np.zeros(1)}
    with pytest.raises(UsageError, match=r"matches no tensor.*names are 'personal\.bias'"):
        run_round(ScriptTask(tmp_path / "t", model if has_base else None), model, id, keep=keep)
    assert not [*(tmp_path / "t/out").iterdir()]


@pytest.mark.parametrize(
    "keep", ["*.running_*", "*bn*", "bn1.weight", "*norm*", "decoder.*", "fc3.*"]
)
def test_a_keep_pattern_for_another_architecture_only_warns(tmp_path, keep, capsys) -> None:
    names = ("ln1.weight", "transformer.encoder.weight", "fc2.bias")
    model = {name: np.zeros(1) for name in names}
    run_round(ScriptTask(tmp_path / "t", model), model, id, keep=keep)
    assert (tmp_path / "t/out/update").exists()
    assert f"keep pattern {keep!r} matches no tensor" in capsys.readouterr().out


@pytest.mark.parametrize("is_counted", [True, False])
def test_a_top_k_residual_remains_only_from_a_counted_update(
    tmp_path: Path, is_counted: bool
) -> None:
    """The second round trains nothing, so it can only send the residual."""
    base, model = {"w": np.zeros(8, "f4")}, {"w": np.zeros(8, "f4")}
    env = {"UPDATE_TYPE": "topk:0.5"}
    run_round(
        ScriptTask(tmp_path / "1", base, env=env), model, lambda _: model.update(w=np.arange(8.0))
    )
    history = Ancestry().extended("r-1", (), [] if is_counted else [(PROPLET, "r-1")])
    task = ScriptTask(
        tmp_path / "2", base, 2, env=env, metadata={"roost_ancestry": history.encode()}
    )
    assert (run_round(task, model, id).updated_tensors()["w"].size > 0) == is_counted
