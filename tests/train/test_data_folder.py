"""A device has one folder per dataset, whatever fallback the script names (PROG-095)."""

from pathlib import Path

import pytest
from roost.train.errors import UsageError
from roost.train.project.project_sources import ORIGIN_VARIABLE, PROJECT_VARIABLE
from roost.train.trainer import Trainer

from .device import ScriptTask


@pytest.mark.parametrize("variable", [PROJECT_VARIABLE, ORIGIN_VARIABLE])
def test_project_cannot_name_two_data_folders(tmp_path: Path, variable: str) -> None:
    """Devices would evaluate on their training data, unlike the simulation."""
    trainer = Trainer({**ScriptTask(tmp_path).environ, variable: "set"})
    is_deployed = variable == PROJECT_VARIABLE
    if is_deployed:
        (tmp_path / "data/train").mkdir()
    assert trainer.data_folder("data/train") == trainer.data_folder("./data/train/")
    with pytest.raises(UsageError, match="same folder for 'data/train' and 'data/test'"):
        trainer.data_folder("data/test")
    trainer.reset()
    expected = tmp_path / "data/train" if is_deployed else Path("data/test")
    assert trainer.data_folder("data/test") == expected


def test_script_cannot_name_two_data_folders(tmp_path: Path) -> None:
    trainer = Trainer(ScriptTask(tmp_path, settings={"dataset": "heart"}).environ)
    (tmp_path / "data/heart").mkdir()
    assert trainer.data_folder("train") == tmp_path / "data/heart"
    with pytest.raises(UsageError, match="same folder for 'train' and 'test'"):
        trainer.data_folder("test")


def test_deployed_project_does_not_replace_a_missing_dataset(tmp_path: Path) -> None:
    """The fallback could be sample data that was packed with the project."""
    environ = ScriptTask(tmp_path, settings={"dataset": "heart"}).environ
    assert Trainer(environ).data_folder("sample") == Path("sample")
    trainer = Trainer({**environ, PROJECT_VARIABLE: "set"})
    with pytest.raises(UsageError, match="no dataset 'heart'"):
        trainer.data_folder("sample")
    (tmp_path / "data/heart").mkdir()
    assert trainer.data_folder("sample") == tmp_path / "data/heart"


def test_deployed_project_without_a_dataset_does_not_use_its_sample(tmp_path: Path) -> None:
    environ, sample = ScriptTask(tmp_path).environ, tmp_path / "sample"
    sample.mkdir()
    assert Trainer(environ).data_folder(sample) == sample
    assert Trainer({**environ, ORIGIN_VARIABLE: str(tmp_path)}).data_folder("sample") == sample
    trainer = Trainer({**environ, PROJECT_VARIABLE: "set"})
    with pytest.raises(UsageError, match="add --dataset NAME"):
        trainer.data_folder(sample)
    (tmp_path / "data/train").mkdir()
    assert trainer.data_folder(sample) == tmp_path / "data/train"


def test_project_that_runs_as_a_task_gets_its_only_dataset(tmp_path: Path) -> None:
    trainer = Trainer({**ScriptTask(tmp_path).environ, PROJECT_VARIABLE: "set"})
    (tmp_path / "data/scans").mkdir()
    assert trainer.data_folder("sample") == tmp_path / "data/scans"
    (tmp_path / "data/notes").mkdir()
    with pytest.raises(UsageError, match="needs one dataset"):
        trainer.data_folder("sample")


@pytest.mark.parametrize("settings", [{}, {"dataset": "train"}])
def test_error_explains_that_the_argument_selects_no_dataset(tmp_path: Path, settings) -> None:
    trainer = Trainer({**ScriptTask(tmp_path, settings=settings).environ, PROJECT_VARIABLE: "set"})
    for name in ("scans", "notes"):
        (tmp_path / "data" / name).mkdir()
    with pytest.raises(UsageError, match=r"'scans', is only .* request's --dataset selects"):
        trainer.data_folder("scans")
