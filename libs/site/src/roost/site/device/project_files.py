"""The owner's access to the writable layers of a device (PROJ-044)."""

import os
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from roost.chassis.files import safe_filename
from roost.client.errors import UsageError
from roost.proplet.guest.state_files import create_copy
from roost.proplet.runtimes.program.layers import LAYERS_DIR, Layer, read_layers
from roost.site.device.project_approvals import DeviceProjects


def find_layers(devices: Sequence[DeviceProjects], series: str | None) -> list[tuple[str, Layer]]:
    """Return the layers of one experiment, or of all, each with its proplet and branch.

    Raises:
        UsageError: If they are unreadable, or the experiment has none.
    """
    layers = []
    for device in devices:
        root = device.proplet.state / "programs" / LAYERS_DIR
        with _as_usage_error(), suppress(FileNotFoundError):
            os.scandir(root).close()  # `glob` would hide a lack of permission.
            for layer in read_layers(root):
                if series in (None, layer.record.series) and layer.folder.exists():
                    branch = layer.record.branch and f".{safe_filename(layer.record.branch[:32])}"
                    layers.append((device.proplet.name + branch, layer))
    if series is not None and not layers:
        raise UsageError(f"no files of experiment {series!r}; `roost program files` lists all")
    return layers


def copy_layers(layers: Sequence[tuple[str, Layer]], target: Path) -> None:
    """Copy each layer to a subfolder of a new folder, without following links."""
    if target.exists():
        raise UsageError(f"{target} exists; specify a new folder")
    copies = Counter[str]()
    with _as_usage_error():
        for name, layer in reversed(layers):
            suffix = f".earlier-{copies[name]}" if copies[name] else ""
            create_copy(layer.folder, target / (name + suffix))
            copies[name] += 1


def delete_layers(layers: Sequence[tuple[str, Layer]]) -> None:
    """Delete the files of layers."""
    with _as_usage_error():
        for _, layer in layers:
            layer.delete_files()


@contextmanager
def _as_usage_error() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        hint = "; run this as the proplet's user" if isinstance(error, PermissionError) else ""
        raise UsageError(f"cannot access {error.filename}: {error.strerror}{hint}") from error
