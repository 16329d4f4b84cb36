"""The results of a Hugging Face `Trainer`: its metrics, and a directory without a tokenizer."""

from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
from roost.cli.rounds.progress import format_evaluation
from roost.client.model_download import save_model
from roost.protocol.round.formats.model import Model, ModelFormat, encode_model
from roost.protocol.round.objective import applicable_objective

TIMINGS = {"eval_runtime": 1.5, "eval_samples_per_second": 9.0, "eval_steps_per_second": 2.0}


def test_trainer_metrics_have_an_objective_and_show_no_timings() -> None:
    metrics = {"eval_loss": 0.5, "eval_accuracy": 0.75, "epoch": 1.0, **TIMINGS}
    assert applicable_objective(None, metrics) == "max:eval_accuracy"
    assert applicable_objective(None, ["test_loss", "test_acc"]) == "max:test_acc"
    assert applicable_objective(None, ["test_acc", "val_loss"]) == "min:val_loss"
    assert format_evaluation(metrics) == "eval_accuracy 0.75, eval_loss 0.5"


@pytest.mark.parametrize(
    ("files", "warnings"),
    [
        ({"config.json": '{"vocab_size": 9}'}, 1),
        ({"config.json": '{"vocab_size": 9}', "tokenizer.json": "{}"}, 0),
        ({"config.json": '{"image_size": 9}'}, 0),
    ],
)
def test_language_model_without_a_tokenizer_causes_a_warning(
    tmp_path: Path, files: dict[str, str], warnings: int
) -> None:
    metadata = {f"roost.file.{name}": text for name, text in files.items()}
    model = Model(ModelFormat.SAFETENSORS, {"w": np.zeros(2, np.float32)}, metadata)
    (tmp_path / "model").write_bytes(encode_model(model))
    notes = []
    assert save_model(Mock(), tmp_path / "model", tmp_path / "tuned", 1.0, notes.append)
    assert ["has no tokenizer" in note.text for note in notes] == [True] * warnings
