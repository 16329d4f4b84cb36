"""Reading and writing Hugging Face checkpoint directories (MODEL-080 to MODEL-084)."""

import base64
import io
import json
import os
import shutil
import tracemalloc
import zipfile
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
from roost.checkpoints import attachments
from roost.checkpoints.adapter_names import plan_adapter_file, to_file_name, to_module_name
from roost.checkpoints.attachments import read_attachments
from roost.checkpoints.model_file import map_model, write_model
from roost.checkpoints.reading import Checkpoint, read_checkpoint
from roost.checkpoints.writing import write_directory
from roost.client.errors import RoostError, UsageError
from roost.client.model_download import save_model
from roost.client.scratch import scratch_directory
from roost.client.version_download import resumable_download
from roost.protocol.round.formats.model import (
    Model,
    ModelFormat,
    digest,
    encode_model,
    encode_safetensors,
)
from roost.train import load
from safetensors.numpy import load_file, save_file

from tests.support.checkpoints import INDEX, SHARDS, language_model_tensors, write_checkpoint

TENSORS = language_model_tensors()
LFS_POINTER = "version https://git-lfs.github.com/spec/v1\noid sha256:00\nsize 269060552\n"


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A sharded BF16 checkpoint."""
    return write_checkpoint(tmp_path / "checkpoint", TENSORS)


def read(path: Path) -> Checkpoint:
    """Read a checkpoint that must cause no warning."""
    return read_checkpoint(path, pytest.fail)


def write(checkpoint: Checkpoint, target: Path) -> set[str]:
    """Write a checkpoint as `roost model pull` does, and return the directory's file names."""
    file = target.with_suffix(".model-file")
    file.write_bytes(encode_model(checkpoint.model))
    files = read_attachments(checkpoint.model.metadata, checkpoint.archives.get, pytest.fail)
    write_directory(file, files, target)
    return {entry.name for entry in target.iterdir()}


def test_round_trip_keeps_weights_and_data_files_only(folder: Path, tmp_path: Path) -> None:
    """MODEL-080, MODEL-082: code, pickles and other stray files stay behind."""
    for stray in ("modeling.py", "training_args.bin", ".env", "README.md", "old.safetensors"):
        (folder / stray).write_text("stray")
    (folder / "tokenizer.model").write_bytes(bytes(range(256)))
    pulled = tmp_path / "pulled"
    checkpoint = read_checkpoint(folder, Mock())
    names = write(checkpoint, pulled)
    assert names == {"model.safetensors", "config.json", "tokenizer.json", "tokenizer.model"}
    assert digest(map_model(pulled / "model.safetensors").tensors) == digest(TENSORS)
    for name in names - {"model.safetensors"}:
        assert (pulled / name).read_bytes() == (folder / name).read_bytes()
    assert encode_model(read(pulled).model) == encode_model(checkpoint.model)


def test_hub_cache_is_read_through_its_links(folder: Path, tmp_path: Path) -> None:
    """Both the snapshot and the model's folder in the cache can be pushed."""
    cache = tmp_path / "models--org--name"
    snapshot = cache / "snapshots" / "abc"
    for directory in (snapshot, cache / "snapshots" / "older", cache / "refs", cache / "blobs"):
        directory.mkdir(parents=True)
    (cache / "refs" / "main").write_text("abc")
    for number, file in enumerate(folder.iterdir()):
        shutil.copy(file, cache / "blobs" / str(number))
        (snapshot / file.name).symlink_to(f"../../blobs/{number}")
    expected = encode_model(read(folder).model)
    assert encode_model(read(snapshot).model) == encode_model(read(cache).model) == expected
    shutil.rmtree(cache / "blobs")
    with pytest.raises(UsageError, match=r"broken link.*cp -rL"):
        read(snapshot)


def test_integer_buffers_are_restored_and_masks_dropped(tmp_path: Path) -> None:
    """MODEL-083: neither can be trained, but only a mask is recomputed on loading."""
    buffers = {"bn.num_batches_tracked": np.array(7), "keep": np.array([True, False])}
    mask = {"h.0.attn.bias": np.ones((1, 1, 4, 4), bool)}
    weights = {"w": np.ones((2, 2), np.float16), "h.0.attn.c_attn.bias": np.ones(2, np.float32)}
    source = write_checkpoint(tmp_path / "source", {**weights, **buffers, **mask})
    warnings: list[str] = []
    checkpoint = read_checkpoint(source, warnings.append)
    assert checkpoint.model.tensors.keys() == weights.keys()
    assert "1 legacy buffer" in warnings[0]
    pulled = tmp_path / "pulled"
    pulled.mkdir()
    (pulled / "model.safetensors").write_text("an earlier checkpoint")
    assert "model.safetensors" not in write(checkpoint, pulled)
    weight_map = json.loads((pulled / INDEX).read_text())["weight_map"]
    assert weight_map.keys() == {*weights, *buffers}
    for name, array in {**weights, **buffers}.items():
        np.testing.assert_array_equal(
            load_file(pulled / weight_map[name])[name], array, strict=True
        )


@pytest.mark.parametrize(
    ("stored", "in_module"),
    [
        ("m.q.lora_A.weight", "m.q.lora_A.default.weight"),
        ("m.e.lora_embedding_B", "m.e.lora_embedding_B.default"),
        ("m.q.lora_magnitude_vector", "m.q.lora_magnitude_vector.default.weight"),
        ("m.score.dense.bias", "m.score.modules_to_save.default.dense.bias"),
    ],
)
def test_adapter_has_module_names_inside_roost(tmp_path: Path, stored: str, in_module: str) -> None:
    """MODEL-084: devices train the names of the module, and PEFT loads those of the file."""
    stored, in_module = f"base_model.model.{stored}", f"base_model.model.{in_module}"
    assert (to_module_name(stored, ["score"]), to_file_name(in_module)) == (in_module, stored)
    save_file({stored: np.ones(2, np.float32)}, tmp_path / "adapter_model.safetensors")
    config = {"peft_type": "LORA", "modules_to_save": ["score"]}
    (tmp_path / "adapter_config.json").write_text(json.dumps(config))
    checkpoint = read(tmp_path)
    assert list(checkpoint.model.tensors) == [in_module]
    pulled = tmp_path / "pulled"
    assert write(checkpoint, pulled) == {"adapter_config.json", "adapter_model.safetensors"}
    assert list(load_file(pulled / "adapter_model.safetensors")) == [stored]


def point_index_at(name: str) -> Callable[[Path], object]:
    """Return a function that makes an index refer to one file."""
    return lambda folder: (folder / INDEX).write_text(json.dumps({"weight_map": {"w": name}}))


def keep_only_a_pickle(folder: Path) -> None:
    """Replace the weights with `pytorch_model.bin`."""
    for name in (INDEX, *SHARDS):
        (folder / name).unlink()
    for name in ("optimizer.pt", "pytorch_model.bin"):
        (folder / name).write_bytes(b"PK")


def write_weights(array: np.ndarray) -> Callable[[Path], object]:
    """Return a function that gives a checkpoint one tensor."""
    return lambda folder: save_file({"fc.weight": array}, folder / "model.safetensors")


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda d: (d / SHARDS[1]).unlink(), f"lacks 1 of 2 shards, such as {SHARDS[1]}; download"),
        (lambda d: (d / INDEX).unlink(), f"has shards but no {INDEX}"),
        (lambda d: (d / INDEX).write_text("{"), f"{INDEX} is not valid JSON"),
        (lambda d: (d / SHARDS[0]).write_text(LFS_POINTER), "Git LFS pointer.*git lfs pull"),
        (lambda d: (d / "tokenizer.json").write_text(LFS_POINTER), "tokenizer.json is a Git LFS"),
        (lambda d: os.truncate(d / SHARDS[0], 500), f"{SHARDS[0]} is truncated: it has 500 bytes"),
        (lambda d: os.truncate(d / SHARDS[0], 20), "is truncated"),
        (lambda d: os.truncate(d / SHARDS[0], 0), "is truncated"),
        (point_index_at("../other.safetensors"), "points outside its directory"),
        (point_index_at("/other.safetensors"), "points outside its directory"),
        (point_index_at(SHARDS[0]), "lacks the tensor 'w'"),
        (keep_only_a_pickle, "pytorch_model.bin is a pickle file.*save_pretrained"),
        (write_weights(np.ones(2, np.int8)), r"is quantized \(fc.weight is int8\)"),
        (write_weights(np.full(2, np.nan)), "'fc.weight' contains NaN"),
        (
            lambda d: (d / "config.json").write_text('{"quantization_config": {"a": 1}}'),
            "quantized",
        ),
    ],
)
def test_damaged_checkpoint_is_explained(
    folder: Path, damage: Callable[[Path], object], message: str
) -> None:
    """MODEL-082: each error names the file and the fix."""
    damage(folder)
    with pytest.raises(UsageError, match=message):
        read(folder)


def test_single_shard_is_rejected(folder: Path) -> None:
    """A single shard would be a valid model that lacks most tensors."""
    with pytest.raises(UsageError, match="push its directory instead"):
        read(folder / SHARDS[0])


def test_large_tokenizer_is_stored_once_outside_the_model(folder: Path, tmp_path: Path) -> None:
    """Devices do not download the tokenizer in every round (MODEL-081)."""
    tokenizer = np.random.default_rng(0).bytes(200_000)
    (folder / "tokenizer.model").write_bytes(tokenizer)
    checkpoint = read(folder)
    assert len(encode_model(checkpoint.model)) < 4000
    write(checkpoint, tmp_path / "pulled")
    assert (tmp_path / "pulled/tokenizer.model").read_bytes() == tokenizer
    warnings: list[str] = []
    assert read_attachments(checkpoint.model.metadata, {}.get, warnings.append) == {}
    assert next(iter(checkpoint.archives)) in warnings[0]


def archive_metadata(files: dict[str, bytes]) -> dict[str, str]:
    """Return metadata with an archive of any files."""
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, data in files.items():
            archive.writestr(name, data)
    return {"roost.files": base64.b64encode(content.getvalue()).decode()}


@pytest.mark.parametrize(
    "name", ["../config.json", "/a.model", "a/b.model", "a\\b.model", "evil.py", "nul.model", ""]
)
def test_untrusted_names_are_never_written(name: str) -> None:
    """MODEL-080: a device may have created the metadata."""
    for metadata in ({f"roost.file.{name}": "x"}, archive_metadata({name or ".model": b"x"})):
        warnings: list[str] = []
        assert read_attachments(metadata, {}.get, warnings.append) == {}
        assert warnings


@pytest.mark.parametrize(
    ("config", "key"),
    [
        ('{"auto_map": {"AutoModel": "user/repository--module.Class"}}', "auto_map"),
        ('{"\\u0061uto_map": {"AutoModel": "module.Class"}}', "auto_map"),
        ('{"text_config": {"_attn_implementation_internal": "user/kernel"}}', "_attn_impl"),
        ('{"attn_implementation": "sdpa", "auto_map": null}', None),
    ],
)
def test_configuration_that_refers_to_code_causes_a_warning(config: str, key: str | None) -> None:
    """MODEL-080."""
    warnings: list[str] = []
    assert read_attachments({"roost.file.config.json": config}, {}.get, warnings.append)
    assert [f"refers to code ({key}" in text for text in warnings] == ([True] if key else [])


def test_number_of_text_attachments_is_limited() -> None:
    """Each attachment would become a file."""
    metadata = {f"roost.file.{n}.model": "" for n in range(attachments.MAX_FILES + 1)}
    with pytest.raises(RoostError, match="limit of 64 files"):
        read_attachments(metadata, {}.get, pytest.fail)


def test_partial_model_does_not_become_a_checkpoint(folder: Path, tmp_path: Path) -> None:
    """MODEL-086: `from_pretrained` would initialize the other weights randomly."""

    def save(model: Model, target: Path) -> None:
        file = tmp_path / digest(model.tensors)
        file.write_bytes(encode_model(model))
        save_model(Mock(), file, f"{target}/", 1, lambda _warning: None)

    head = Model(ModelFormat.SAFETENSORS, {"norm.bias": TENSORS["norm.bias"]}, {})
    with pytest.raises(UsageError, match="lacks its frozen parameters"):
        save(replace(head, metadata={"frozen": "0"}), tmp_path / "new")
    for _sharded_then_single in range(2):
        with pytest.raises(UsageError, match=r"lacks 'embed_tokens\.weight'"):
            save(head, folder)
        assert digest(read(folder).model.tensors) == digest(TENSORS)
        save(replace(head, tensors=TENSORS), folder)


def test_script_loads_a_directory(folder: Path, tmp_path: Path) -> None:
    """`-o tuned` used to write a file, which scripts pass to `fl.load`."""
    write(read(folder), tmp_path / "tuned")
    for directory in (folder, tmp_path / "tuned"):
        model = {name: np.zeros(array.shape) for name, array in TENSORS.items()}
        load(model, directory)
        assert model["norm.weight"].all()
        assert model["embed_tokens.weight"].all()


def test_download_leaves_other_hidden_directories_alone(tmp_path: Path) -> None:
    """The output may be a directory with other content, such as the user's home."""
    (tmp_path / ".download/photos").mkdir(parents=True)
    with resumable_download(Mock(), Mock(size=1, sha256="0" * 64), tmp_path, 1):
        pass
    assert [path.name for path in tmp_path.rglob("*")] == [".download", "photos"]


def test_oversized_attachments_are_rejected_on_push_and_pull(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """MODEL-081."""
    monkeypatch.setattr(attachments, "MAX_BYTES", 1000)
    (folder / "vocab.txt").write_bytes(bytes(1001))
    with pytest.raises(UsageError, match=r"the limit is 1\.0 KB"):
        read(folder)
    for metadata in (archive_metadata({"vocab.txt": bytes(1001)}), {"roost.files": "not base64"}):
        with pytest.raises(RoostError, match="cannot read the files attached"):
            read_attachments(metadata, {}.get, pytest.fail)


def test_tensors_are_never_held_in_memory(tmp_path: Path) -> None:
    """Reading, hashing and writing 16 MB allocates less than 2 MB."""
    tensors = {"big": np.ones((4096, 1024), np.float32), "small": np.ones(1, np.float32)}
    source = write_checkpoint(tmp_path / "source", tensors)
    tracemalloc.start()
    try:
        model = read(source).model
        digest(model.tensors)
        with (tmp_path / "file").open("wb") as out:
            write_model(out, model)
        write_directory(tmp_path / "file", {}, tmp_path / "pulled")
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 2_000_000
    assert (tmp_path / "pulled/model.safetensors").samefile(tmp_path / "file")


def test_scratch_directories_of_killed_processes_are_removed(tmp_path: Path) -> None:
    """A directory that is still in use stays."""
    stale, size = tmp_path / "roost-transfer-killed", 20 * 2**20
    stale.mkdir()
    (stale / ".lock").write_text("locked")
    with scratch_directory(size, tmp_path) as used, scratch_directory(size, tmp_path):
        assert (stale.exists(), used.exists()) == (False, True)
    assert not list(tmp_path.iterdir())
    with (
        pytest.raises(RoostError, match="not enough disk space"),
        scratch_directory(2**60, tmp_path),
    ):
        pass


def add_files(folder: Path, *names: str) -> None:
    """Create placeholder files in a checkpoint directory."""
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("{}")


@pytest.mark.parametrize(
    ("added", "named"),
    [
        (["modules.json", "1_Pooling/config.json"], "1_Pooling/, modules.json"),
        (["2_Dense/config.json", "2_Dense/model.safetensors"], "2_Dense/"),
        (["additional_chat_templates/tools.jinja"], "additional_chat_templates/"),
        (["modeling.py", "settings.yaml"], "modeling.py, settings.yaml"),
        ([f"{number}.json" for number in range(12)], " and 2 more"),
    ],
)
def test_omitted_configuration_files_cause_a_warning(
    folder: Path, added: list[str], named: str
) -> None:
    """MODEL-082: the pulled directory may load differently, such as with default pooling."""
    add_files(folder, *added)
    warnings: list[str] = []
    read_checkpoint(folder, warnings.append)
    assert [f"{named}; copy" in warning for warning in warnings] == [True]


def test_files_that_do_not_affect_loading_cause_no_warning(folder: Path) -> None:
    """Examples are documentation, hidden files, other weights and training records (MODEL-082)."""
    add_files(folder, "README.md", "LICENSE", "LICENSE-MODEL.txt", "assets/logo.png")
    add_files(folder, ".gitattributes", ".cache/state.json", ".eval.yaml", "requirements.txt")
    add_files(folder, "pytorch_model.bin", "pytorch_model.bin.index.json", "tf_model.h5")
    add_files(folder, "onnx/model.onnx", "onnx/config.json", "original/params.json")
    add_files(folder, "original/consolidated.00.pth", "trainer_state.json", "all_results.json")
    add_files(folder, "checkpoint-500/config.json", "checkpoint-500/model.safetensors")
    read(folder)


def test_the_configuration_of_an_omitted_adapter_causes_no_warning(folder: Path) -> None:
    """Copied without the adapter's weights, it would make the pulled directory fail to load."""
    add_files(folder, "adapter_config.json", "adapter_model.safetensors")
    read(folder)


@pytest.mark.skipif(os.name == "nt", reason="symbolic links need a privilege on Windows")
def test_an_inaccessible_entry_does_not_prevent_a_push(folder: Path) -> None:
    """A name that is too long fails like another user's directory, but also for root."""
    (folder / "logs").symlink_to("x" * 300)
    (folder / "loop").symlink_to("loop")
    (folder / "dangling").symlink_to("missing")
    read(folder)


@pytest.mark.parametrize("name", ["adapter_config.json", INDEX])
def test_a_file_that_would_shadow_a_pulled_model_is_renamed(
    folder: Path, tmp_path: Path, name: str
) -> None:
    """MODEL-090: no earlier backup is replaced either."""
    file, warnings = tmp_path / "file", list[str]()
    file.write_bytes(encode_model(read(folder).model))
    for content in ("first", "second"):
        (tmp_path / name).write_text(content)
        write_directory(file, {}, tmp_path, warnings.append)
    backups = {path.name: path.read_text() for path in tmp_path.glob(f"{name}*")}
    assert backups == {f"{name}.bak": "first", f"{name}.2.bak": "second"}
    assert f"to {name}.2.bak" in warnings[1]


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        ("model.q.lora_A.default.weight", "base_model.model.model.q.lora_A.weight"),
        ("prompt_encoder.default.embedding.weight", "prompt_embeddings"),
    ],
)
def test_adapter_without_recorded_names_gets_peft_names(stored: str, expected: str) -> None:
    """MODEL-090: earlier releases stored such models."""
    assert plan_adapter_file([stored], {}) == {expected: stored}


@pytest.mark.parametrize(
    ("name", "is_reported"),
    [("m.pt", True), ("m.NPZ", True), ("m.json", True), ("m.safetensors", False), ("m.v2", False)],
)
def test_a_suffix_of_another_format_is_reported(tmp_path, name, is_reported):
    """`torch.load` and `np.load` cannot read such a file."""
    file, warnings = tmp_path / "downloaded", []
    file.write_bytes(encode_safetensors({"w": np.ones(2)}, {}))
    save_model(Mock(), file, tmp_path / name, 1, warnings.append)
    assert (tmp_path / name).read_bytes() == file.read_bytes()
    assert ["is a safetensors file" in warning for warning in warnings] == [True] * is_reported
