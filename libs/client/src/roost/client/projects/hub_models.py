"""Locating a project's Hugging Face models on the author's machine, downloading them if needed."""

import re
from collections.abc import Collection
from fnmatch import fnmatchcase
from pathlib import Path
from posixpath import dirname
from typing import Any, Final

from pydantic import BaseModel, ConfigDict, model_validator
from roost.client.errors import UsageError
from roost.client.state.service_faults import Notify
from roost.projects.attachments import CODE_SUFFIXES, PICKLE_SUFFIXES, RepositoryName, Revision

_UNNEEDED: Final = re.compile(r"(.*/)?\..*|.*\.(md|png|jpe?g|gif|pdf|ipynb)|runs/.*")
_EXPORTS: Final = re.compile(
    r"(onnx|openvino|coreml|original)/.*|.*\.(h5|msgpack|ot|tflite|onnx(_data)?|gguf|mlmodel)"
)


class HubModel(BaseModel):
    """An item of `models` in `[tool.roost]`: a name, or a table.

    Attributes:
        name: The name that the script passes to `from_pretrained`.
        revision: A branch, tag or commit.
        files: Patterns of the files to send; empty for those that PyTorch needs.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    name: RepositoryName
    revision: Revision = "main"
    files: tuple[str, ...] = ()

    @model_validator(mode="before")
    @classmethod
    def _from_name(cls, value: object) -> object:
        return {"name": value} if isinstance(value, str) else value

    def select(self, names: Collection[str]) -> list[str]:
        """Return the files to send: by default, the weights in one format and no documentation."""
        names = [name for name in sorted(names) if not name.lower().endswith(CODE_SUFFIXES)]
        if self.files:
            return [name for name in names if any(fnmatchcase(name, p) for p in self.files)]
        native = [name for name in names if not _EXPORTS.fullmatch(name)]
        if any(name.endswith((".safetensors", *PICKLE_SUFFIXES)) for name in native):
            names = native
        converted = {dirname(name) for name in names if name.endswith(".safetensors")}
        return [
            name
            for name in names
            if not _UNNEEDED.fullmatch(name)
            and not (name.endswith(PICKLE_SUFFIXES) and dirname(name) in converted)
        ]


def locate_model(model: HubModel, note: Notify) -> tuple[str, dict[str, Path]]:
    """Return a model's commit, and its files by name.

    The commit in the author's cache has priority, so that a change on the Hub causes no review.

    Raises:
        UsageError: If the model is neither cached nor available.
    """
    from roost.modeling.hugging_face import loading, require_package  # noqa: PLC0415 - slow

    hub = require_package("huggingface_hub")
    root = require_package("huggingface_hub.constants").HF_HUB_CACHE
    cache = Path(root, f"models--{model.name.replace('/', '--')}")
    reference = cache / "refs" / model.revision
    with loading(model.name, "; check `models` in [tool.roost]"):
        commit = reference.read_text("ascii").strip() if reference.is_file() else model.revision
        snapshot = cache / "snapshots" / commit
        try:
            names = model.select(hub.list_repo_files(model.name, revision=commit))
        except Exception:
            if not snapshot.is_dir():
                raise
            note(f"cannot list {model.name} on the Hub; using the files in your cache")
            cached = filter(Path.is_file, snapshot.rglob("*"))
            names = model.select([file.relative_to(snapshot).as_posix() for file in cached])
        if not names:
            raise UsageError(f"no file of {model.name} is selected; check `models` in [tool.roost]")
        if missing := [name for name in names if not (snapshot / name).is_file()]:
            note(f"downloading {model.name}")
            snapshot = _download(hub, model.name, commit, missing)
    return snapshot.name, {name: snapshot / name for name in names}


def _download(hub: Any, repository: str, revision: str, names: list[str]) -> Path:
    """Download files of one commit into the author's cache, and return their snapshot."""
    for name in names:
        file = Path(hub.hf_hub_download(repository, name, revision=revision))
        snapshot = file.parents[name.count("/")]
        revision = snapshot.name
    return snapshot
