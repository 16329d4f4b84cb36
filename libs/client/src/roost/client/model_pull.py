"""Saving a model version as `roost model pull` does, with or without NumPy."""

import shutil
from pathlib import Path

from roost.chassis.files import open_atomic
from roost.client.mqtt.connection import BrokerConnection
from roost.client.version_download import names_directory, resumable_download
from roost.protocol.round.messages import ModelVersion
from roost.wire.notes import NoteCallback


def pull_version(
    wire: BrokerConnection,
    version: ModelVersion,
    output: str | None,
    timeout_s: float,
    note: NoteCallback,
) -> Path:
    """Save a version as `output`, or for None under its own name, and return the path.

    Without NumPy, a Hugging Face model is saved as a file. See `resumable_download` for errors.
    """
    stem = version.topic.rpartition("/")[2]
    target = output or f"{stem}.{'json' if version.form == 'json' else 'safetensors'}"
    try:
        from roost.checkpoints.attachments import has_archive, has_attachments  # noqa: PLC0415 - needs NumPy
        from roost.checkpoints.model_file import map_model  # noqa: PLC0415 - as above
        from roost.client.model_download import save_model  # noqa: PLC0415 - as above
    except ModuleNotFoundError:
        if names_directory(target):
            raise
        with (
            resumable_download(wire, version, Path(target), timeout_s) as file,
            file.open("rb") as content,
            open_atomic(Path(target).resolve()) as out,
        ):
            shutil.copyfileobj(content, out)
        return Path(target)
    with resumable_download(wire, version, Path(target), timeout_s) as file:
        metadata = map_model(file).metadata
        if output is None and has_archive(metadata):
            target = f"{stem}/"
        elif output is None and has_attachments(metadata):
            note("add `-o DIRECTORY` to save the model for `from_pretrained`")
        save_model(wire, file, target, timeout_s, note)
    return Path(target)
