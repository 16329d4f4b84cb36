"""Datasets that are links to the owner's own folders, which Roost never changes."""

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from roost.client.errors import UsageError
from roost.site.collection.declaration import CollectionFiles
from roost.site.device.local_proplets import LocalProplet

_MARK: Final = f"{os.sep}."
"""The end of such a link's text. Other links only move a dataset to another disk."""


def is_offered(dataset: Path) -> bool:
    """Return whether a dataset is a link that `offer_folder` created."""
    return dataset.is_symlink() and os.readlink(dataset).endswith(_MARK)  # noqa: PTH115 - a Path drops the mark


def refuse_if_offered(dataset: Path) -> None:
    """Raise `UsageError` if writing to a dataset would change the owner's own folder."""
    if is_offered(dataset):
        raise UsageError(
            f"the dataset {dataset.name!r} is your folder {dataset.resolve()}, which this would "
            "overwrite. Repeat the command with an unused name in `--dataset NAME`, and train "
            f"with the same option; or first run `roost data remove {dataset.name}`, which "
            "leaves your folder as it is"
        )


def offer_folder(
    folder: Path, dataset: Path, proplets: Iterable[LocalProplet], *, replace: bool
) -> None:
    """Make a folder available as a dataset, without copying it.

    Args:
        folder: The owner's folder.
        dataset: The dataset's path in a proplet's data folder.
        proplets: This machine's proplets, whose keys and other datasets must stay hidden.
        replace: Whether the link of another offered folder may be replaced.

    Raises:
        UsageError: If the folder contains a proplet's files, or the dataset's name is taken.
    """
    folder = folder.resolve()
    for private in (dataset.parent, *(path for p in proplets for path in (p.state, p.data))):
        if private.resolve().is_relative_to(folder):
            raise UsageError(
                f"cannot offer {folder}, because it contains the proplet's own files in {private}; "
                "move the data to a separate folder"
            )
    collection = CollectionFiles(dataset)
    if collection.declaration.exists() or collection.inbox.exists():
        raise UsageError(
            f"the dataset {dataset.name!r} collects readings, which would be written into "
            f"{folder}; choose another --dataset"
        )
    if is_offered(dataset) and (replace or dataset.resolve() == folder):
        dataset.unlink()
    elif is_offered(dataset):
        raise UsageError(
            f"{dataset.name!r} is already {dataset.resolve()}; add --replace to change that"
        )
    elif os.path.lexists(dataset):
        raise UsageError(f"{dataset} exists; choose another --dataset, or delete it first")
    try:
        dataset.parent.mkdir(parents=True, exist_ok=True)
        os.symlink(f"{folder}{_MARK}", dataset, target_is_directory=True)  # noqa: PTH211 - a Path drops the mark
    except OSError as error:
        raise UsageError(f"cannot create the link {dataset}: {error.strerror}") from error
