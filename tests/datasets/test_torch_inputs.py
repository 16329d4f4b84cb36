"""A converted module describes its input, from its example and from options."""

import numpy as np
import pytest
from PIL import Image
from roost.client.errors import UsageError
from roost.datasets import import_images, import_series, import_text
from roost.modeling.torch_models import model_from_torch

from .graphs import load, run_on, spec
from .test_images import write_images
from .test_series import minute_rows, write

torch = pytest.importorskip("torch", reason="SKIPPED LOUDLY: `make torch` installs PyTorch")
nn = torch.nn

pytestmark = pytest.mark.extra

MEMORY_NOTE = "training with batches of 32 needs 1 MB of memory on a device, plus its data"


def dense(inputs, outputs):
    return nn.Sequential(nn.Flatten(), nn.Linear(inputs, outputs))


def test_a_directory_of_images_supplies_the_classes(tmp_path):
    root, notes = write_images(tmp_path / "in", "dog/1.png", "cat/1.png"), []
    model = model_from_torch(
        dense(12, 2), root, "cross_entropy", shape=(3, 2, 2), notify=notes.append
    )
    assert (spec(model).kind, spec(model).classes) == ("image", ("cat", "dog"))
    assert notes == ["the model publishes the example's classes: 'cat', 'dog'", MEMORY_NOTE]
    import_images(root, tmp_path / "out", spec(model))
    assert run_on(model, tmp_path / "out").code == 0
    with pytest.raises(UsageError, match="with --shape"):
        model_from_torch(dense(12, 2), root, "cross_entropy")
    with pytest.raises(UsageError, match="3 classes, but there are 2 names"):
        model_from_torch(dense(12, 3), root, "cross_entropy", shape=(3, 2, 2))


@pytest.mark.parametrize(
    ("names", "classes"), [(["10", "02", "1"], ("1", "2", "10")), (["2"], ("0", "1", "2"))]
)
def test_numbered_classes_need_not_start_at_zero_or_be_complete(tmp_path, names, classes):
    root = write_images(tmp_path / "in", *(f"{name}/1.png" for name in names))
    model = model_from_torch(dense(4, 3), root, "cross_entropy", shape=(1, 2, 2))
    assert spec(model).classes == classes
    import_images(root, tmp_path / "out", shape=(1, 2, 2))
    assert run_on(model, tmp_path / "out").code == 0


def test_the_tokenizer_must_fit_the_embedding(tmp_path):
    file = tmp_path / "a.txt"
    file.write_text("To be, or not to be: that is the question.\n")
    module = nn.Sequential(nn.Embedding(5, 3), nn.Linear(3, 5))
    model = model_from_torch(module, file, "cross_entropy", shape=(4,), vocabulary=["To", "be"])
    assert spec(model).tokenizer.words == ("to", "be")
    assert "question" not in str(model.metadata)
    import_text(file, tmp_path / "out", spec(model))
    assert run_on(model, tmp_path / "out").code == 0
    with pytest.raises(UsageError, match=r"nn\.Embedding\(256"):
        model_from_torch(module, np.ones((1, 4), int), "cross_entropy", tokenizer="bytes")


def test_a_table_supplies_the_columns_and_their_scaling(tmp_path):
    file = write(tmp_path, minute_rows(range(21)))
    model = model_from_torch(dense(6, 1), file, "mse", shape=(3, 2), targets=["b"])
    assert (spec(model).columns, spec(model).mean) == (("a", "b"), (10, 110))
    import_series(file, tmp_path / "out", spec(model))
    assert run_on(model, tmp_path / "out").update["metrics"]["base"]["num_samples"] == 1
    with pytest.raises(UsageError, match="--targets"):
        model_from_torch(dense(6, 1), file, "mse", shape=(3, 2))


def test_a_table_supplies_its_units(tmp_path):
    """DATASET-035."""
    file = write(tmp_path, [f"{n % 7}.5 °C,{n % 3}.5" for n in range(20)], "a,b")
    assert spec(model_from_torch(dense(2, 2), file, "mse")).units == ("°C", "")


@pytest.mark.parametrize("constant", [21.3, 0.1])
def test_a_constant_column_has_scale_one_and_findings_are_shown(tmp_path, constant):
    rows = [f"{constant},{n if n % 25 else -9999}" for n in range(100)]
    file, notes = write(tmp_path, rows, "a,b"), []
    assert spec(model_from_torch(dense(2, 2), file, "mse", notify=notes.append)).scale[0] == 1
    assert "--missing -9999" in str(notes)
    assert "same value in 'a'" in str(notes)


def test_devices_use_the_pixel_range_of_the_model(tmp_path):
    Image.fromarray(np.array([[290, 300], [310, 320]], "f4")).save(tmp_path / "a.tif")
    with pytest.raises(UsageError, match="--pixel-range"):
        model_from_torch(dense(4, 4), tmp_path, "mse")
    notes = []
    model = model_from_torch(
        dense(4, 4), tmp_path, "mse", pixel_range=(290, 320), notify=notes.append
    )
    assert any("training rejects other imports" in str(note) for note in notes)
    import_images(tmp_path, tmp_path / "out", spec(model))
    assert load(tmp_path / "out")[0].ravel().tolist() == [0, 85, 170, 255]
    assert run_on(model, tmp_path / "out").code == 0


class _FeaturesFirst(nn.Module):
    def __init__(self, pack):
        super().__init__()
        self.body, self.head, self.pack = nn.Linear(2, 5), nn.Linear(5, 3), pack

    def forward(self, x):
        features = self.body(x)
        return self.pack(features, self.head(features))


@pytest.mark.parametrize("pack", [lambda a, b: (a, b), lambda a, b: {"hidden": a, "logits": b}])
def test_an_ignored_output_is_reported_and_can_be_selected(pack):
    arguments, notes = (_FeaturesFirst(pack), np.ones((2, 2)), "cross_entropy"), []
    model = model_from_torch(*arguments, output_index=1, notify=notes.append)
    assert (spec(model).outputs, notes) == ((3,), [MEMORY_NOTE])
    model_from_torch(*arguments, notify=notes.append)
    assert "'head.weight', 'head.bias' will not be trained: the module returns 2" in notes[1].text
    with pytest.raises(UsageError, match="from 0 to 1, got 2"):
        model_from_torch(*arguments, output_index=2)


@pytest.mark.parametrize("origin", ["new", "frozen", "hub"])
def test_hashing_into_a_pretrained_embedding_is_reported(origin):
    module, notes = nn.Sequential(nn.Embedding(9, 2), dense(4, 2)), []
    module[0].requires_grad_(origin != "frozen")
    module.name_or_path = "some/model" if origin == "hub" else ""
    model_from_torch(module, np.ones((1, 2), int), "cross_entropy", notify=notes.append)
    assert ("hash tokenizer" in str(notes)) == (origin != "new")


@pytest.mark.filterwarnings("ignore::FutureWarning")
@pytest.mark.parametrize("layer", [lambda: nn.Linear(2, 2), lambda: nn.Conv1d(2, 2, 1)])
def test_a_module_object_with_weight_normalization_converts(layer):
    model = model_from_torch(
        nn.Sequential(nn.utils.weight_norm(layer())), np.ones((2, 2, 2)), "mse"
    )
    assert "0.weight_g" in model.tensors


@pytest.mark.parametrize("version", ["2.5.1+cpu", "1.13.0"])
def test_old_pytorch_version_is_rejected(monkeypatch, version):
    monkeypatch.setattr(torch, "__version__", version)
    with pytest.raises(UsageError, match=r"PyTorch 2\.6 or newer"):
        model_from_torch(dense(2, 2), np.ones((2, 2)), "mse")
