"""Errors for image folders that cannot be imported as they are."""

from collections.abc import Collection, Sequence
from itertools import islice
from pathlib import Path
from typing import Final

from roost.datasets.directories import Source, walk_files
from roost.datasets.errors import DatasetError
from roost.wire.notes import Note

_FILES_EXAMINED: Final = 100
_IMAGE_FOLDERS: Final = ("image", "images", "img", "imgs", "jpegimages")
_MASK_FOLDERS: Final = (
    "mask", "masks", "label", "labels", "annotations", "gt", "ground_truth", "segmentation",
    "segmentations", "segmentationclass",
)  # fmt: skip


def is_dicom(path: Path) -> bool:
    """Return whether a file has DICOM's suffix or, without a suffix of letters, its signature."""
    if path.suffix[1:].isalpha():
        return path.suffix.lower() in (".dcm", ".dicom", ".ima")
    with path.open("rb") as file:
        return file.read(132)[128:] == b"DICM"


def reject_dicom(folder: Path) -> None:
    """Raise `DatasetError` if a directory holds mostly DICOM files."""
    files = list(islice(walk_files(folder), _FILES_EXAMINED))
    if 2 * sum(map(is_dicom, files)) > len(files):
        raise DatasetError(
            f"{folder} has DICOM files, which Roost does not read; convert them to PNG, for "
            "example with DCMTK's dcm2pnm"
        )


def check_masks(sources: Sequence[Source], classes: Collection[str]) -> list[Note]:
    """Return a warning if a class that the model does not name may hold segmentation masks.

    Raises:
        DatasetError: If its directory is beside one that is named like `images`.
    """
    names = {s.label.lower(): s.label for s in sources if s.label and s.label not in classes}
    masks = next((names[name] for name in _MASK_FOLDERS if name in names), None)
    if masks and not names.keys().isdisjoint(_IMAGE_FOLDERS):
        raise DatasetError(
            f"{masks}/ holds segmentation masks, but this import supports only one class per "
            f"image. Skip it with --leave-out {masks!r}, or rename it if it is a class"
        )
    text = f"{masks}/ is imported as a class; if it holds segmentation masks, skip it"
    return [Note.warning(f"{text} with --leave-out {masks!r}")] if masks else []
