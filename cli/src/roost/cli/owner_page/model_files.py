"""The model files that the owner's page offers, which `model export` and `model pull` write."""

import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from roost.checkpoints.archive_names import is_archive_model
from roost.checkpoints.model_file import map_model
from roost.client.errors import NotFound
from roost.client.scratch import scratch_directory
from roost.client.tabular.dictionaries import is_dictionary_model
from roost.client.version_selection import select_version
from roost.modeling.export_options import ExportOptions
from roost.modeling.onnx_export import export_model
from roost.modeling.runtimes.registry import RUNTIMES, runtime_of
from roost.protocol.round.formats.model import ModelFormat
from roost.protocol.round.messages import ModelIndex, ModelLine, ModelVersion
from roost.protocol.round.model_types.registry import type_of_version
from roost.protocol.round.publish_ids import experiment_id_of, is_rollback_publish_id
from roost.site.device.device_models import download_model, list_models
from roost.site.device.local_proplets import LocalProplet
from roost.wire.notes import NoteLike

PARAMETERS: Final = "parameters"
_TITLES: Final = {"onnx": "ONNX", "xgboost": "XGBoost", PARAMETERS: "Parameters"}


@dataclass(frozen=True)
class ModelFile:
    """A file to download, the name to save it under, and what its user must know about it."""

    path: Path
    name: str
    notes: tuple[str, ...]


def select_trained_models(index: ModelIndex) -> dict[str, ModelLine]:
    """Return the models by name, without the data dictionaries and archives stored among them."""
    return {
        name: line
        for name, line in sorted(index.models.items())
        if line.versions and not is_archive_model(name) and not is_dictionary_model(name)
    }


def find_experiment(version: ModelVersion) -> str | None:
    """Return the id of the experiment whose round trained a version, or None if none did."""
    if is_rollback_publish_id(version.publish_id):
        return None
    return experiment_id_of(version.publish_id) or None


def list_formats(version: ModelVersion) -> dict[str, str]:
    """Return the titles of the file formats in which a version can be downloaded, by format."""
    model_type = type_of_version(version)
    exports = ["onnx"] if model_type.is_built_in or version.form == ModelFormat.JSON else []
    exports += [name for r in RUNTIMES if r.model_type is model_type for name in r.exporters]
    return {name: _TITLES.get(name, name) for name in (*exports, PARAMETERS)}


@contextmanager
def temporary_model_file(
    device: LocalProplet, name: str, which: str, file_format: str
) -> Iterator[ModelFile]:
    """Download a version and convert it to one of its formats, for the duration of a block.

    Raises:
        RoostError: If the version cannot be downloaded, or has no such format.
    """
    version = select_version(list_models(device), name, which)
    if file_format not in list_formats(version):
        raise NotFound(f"{version.topic} has no format {file_format!r}")
    with scratch_directory(2 * version.size) as folder:  # The download, and its conversion.
        yield _write_file(device, name, version, file_format, folder)


def _write_file(
    device: LocalProplet, name: str, version: ModelVersion, file_format: str, folder: Path
) -> ModelFile:
    stem = version.topic.rpartition("/")[2]
    suffix = ".json" if version.form == ModelFormat.JSON else ".safetensors"
    # Without a suffix, a script's Hugging Face model is saved as a directory.
    path = folder / f"model{suffix if type_of_version(version).is_built_in else ''}"
    download_model(device, name, version.version, path)
    if path.is_dir():
        return ModelFile(_zip_folder(path), f"{stem}.zip", ())
    if file_format == PARAMETERS:
        return ModelFile(path, stem + suffix, ())
    model, notes, exported = map_model(path).widened(), list[NoteLike](), folder / "exported"
    exported.write_bytes(export_model(model, stem, file_format, ExportOptions(note=notes.append)))
    suffix = runtime_of(model).format_suffixes.get(file_format, "")
    return ModelFile(exported, f"{stem}.{file_format}{suffix}", tuple(map(str, notes)))


def _zip_folder(folder: Path) -> Path:
    path = folder.with_suffix(".zip")
    with zipfile.ZipFile(path, "w") as archive:
        for file in sorted(folder.rglob("*")):
            archive.write(file, file.relative_to(folder))
    return path
