"""Epoch checkpoints and model attachments that an earlier release stored stay readable.

``python -m tests.upgrade.test_checkpoints 1`` records them. Recorded files stay.
"""

import base64
import json
import sys
import tempfile
from pathlib import Path
from unittest.mock import patch

import numpy as np
import pytest
from roost.checkpoints import attachments
from roost.protocol.round.formats.model import Model, ModelFormat, encode_model, parse_model
from roost.train.checkpoints import checkpoint_file
from roost.train.weights.dtypes import BF16
from roost.train.weights.tensors import as_views

FOLDER = Path(__file__).parent / "checkpoints"
RECORDED = pytest.mark.parametrize(
    "recorded", sorted(FOLDER.glob("*.json")), ids=lambda path: path.stem
)
FILES = {"config.json": b'{"hidden_size": 8}', "tokenizer.model": bytes(range(256))}
VALUES = [1.0, -2.5]


def record(file: Path) -> None:
    """Record a checkpoint with streamed tensors, and a model with each kind of attachment."""
    import torch  # noqa: PLC0415 - only recording needs it

    tensors = {"w": np.array(VALUES, np.float32)}
    model = Model(ModelFormat.SAFETENSORS, tensors, {"roost.file.config.json": "{}"})
    inline, _ = attachments.attach(model, FILES)
    with patch.object(attachments, "_MAX_INLINE_BYTES", 0):
        separate, archives = attachments.attach(model, FILES)
    models = {"text": model, "inline": inline, "separate": separate, **archives}
    contents = {name: encode_model(model) for name, model in models.items()}
    states = {
        "epochs": as_views(tensors),
        "optimizer": torch.tensor(VALUES, dtype=torch.bfloat16).repeat(512),
    }
    states["epochs"]["half"] = states["epochs"]["w"].astype(BF16)
    with tempfile.TemporaryDirectory() as folder:
        for name, state in states.items():
            checkpoint_file.write(Path(folder, name), b"run", (2, state))
            contents[name] = Path(folder, name).read_bytes()
    encoded = {name: base64.b64encode(content).decode() for name, content in contents.items()}
    file.parent.mkdir(exist_ok=True)
    file.write_text(json.dumps(encoded, indent=1) + "\n")


def read(recorded: Path, name: str) -> bytes:
    """Return one of the recorded files."""
    return base64.b64decode(json.loads(recorded.read_text())[name])


@RECORDED
@pytest.mark.parametrize(
    ("name", "files"), [("text", {"config.json": b"{}"}), ("inline", FILES), ("separate", FILES)]
)
def test_attachments_are_read(recorded: Path, name: str, files: dict[str, bytes]) -> None:
    """MODEL-080, MODEL-081."""

    def load(name: str) -> Model:
        return parse_model(read(recorded, name))

    assert attachments.read_attachments(load(name).metadata, load, pytest.fail) == files


@RECORDED
def test_model_tensors_are_restored(recorded: Path, tmp_path: Path) -> None:
    """An interrupted round resumes after an upgrade."""
    (tmp_path / "loop-1").write_bytes(read(recorded, "epochs"))
    done, tensors = checkpoint_file.read(tmp_path / "loop-1", b"run")
    assert (done, tensors["half"].dtype) == (2, BF16)
    assert [tensors[name].to_array().tolist() for name in ("w", "half")] == [VALUES, VALUES]


@RECORDED
@pytest.mark.slow
def test_optimizer_state_is_restored(recorded: Path, tmp_path: Path) -> None:
    """PyTorch tensors keep their type."""
    torch = pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
    (tmp_path / "loop-1").write_bytes(read(recorded, "optimizer"))
    _, state = checkpoint_file.read(tmp_path / "loop-1", b"run")
    assert (state.dtype, state.tolist()) == (torch.bfloat16, VALUES * 512)


if __name__ == "__main__":
    record(FOLDER / f"{sys.argv[1]}.json")
