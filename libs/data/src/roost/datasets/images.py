"""Preparing and importing images (rules DATASET-010 to DATASET-012). Pillow is loaded on demand."""

from __future__ import annotations

import functools
import importlib
import math
import warnings
from array import array
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final, NamedTuple

from roost.datasets.directories import DirectoryLayout, Source, walk_files
from roost.datasets.errors import DatasetError
from roost.datasets.model_input import ModelInput, Shape
from roost.datasets.pixel_depth import DepthConverter
from roost.datasets.previews import MAX_THUMBNAILS, THUMBNAIL_SIZE, preview_images
from roost.datasets.unsupported_images import check_masks, reject_dicom
from roost.datasets.writer import ImportedDataset, class_name, open_dataset

if TYPE_CHECKING:
    from PIL.Image import Image
    from roost.datasets.resizing import Resizing

DEFAULT_SHAPE: Final = (3, 32, 32)
MAX_PIXELS: Final = 50_000_000
"""The limit of a decoded image. A JPEG is decoded at up to 1/8 of its width and height."""

_SUFFIXES: Final = frozenset(
    ".jpg .jpeg .jpe .jfif .png .gif .bmp .tif .tiff .webp .avif .heic .heif .pgm .ppm .pbm".split()  # noqa: SIM905
)
_RAW_SUFFIXES: Final = frozenset({".dng", ".cr2", ".cr3", ".nef", ".arw", ".orf", ".raf", ".rw2"})
"""Camera raw files, of which Pillow would read only a thumbnail."""
_FORMATS: Final = ("JPEG", "PNG", "GIF", "BMP", "TIFF", "WEBP", "AVIF", "HEIF", "PPM")
_HEIC_BRANDS: Final = (b"ftypheic", b"ftypheix", b"ftyphevc", b"ftypheim", b"ftypheis")
_CHANNELS: Final = (1, 3)
_MAX_SIDE: Final = 4096
_STRIP_ROWS: Final = 256
_TOO_LARGE: Final = f"larger than {MAX_PIXELS // 10**6} megapixels"


class UnreadableImageError(DatasetError):
    """A file is not a usable image.

    Attributes:
        reason: The cause, without the file's name.
    """

    def __init__(self, name: str, reason: str) -> None:
        super().__init__(f"cannot read {name}: it is {reason}")
        self.reason = reason


class ImageLayout(NamedTuple):
    """The size of a model's images, and the order of their values."""

    channels: int
    height: int
    width: int
    channels_last: bool = False

    @classmethod
    def of(cls, shape: Shape) -> ImageLayout:
        """Interpret a sample's shape.

        Raises:
            DatasetError: If it is not the shape of an image.
        """
        layout = None
        match shape:
            case (channels, height, width) if channels in _CHANNELS:
                layout = cls(channels, height, width)
            case (height, width, channels) if channels in _CHANNELS:
                layout = cls(channels, height, width, channels_last=True)
            case (height, width):
                layout = cls(1, height, width)
            case (size,):
                squares = ((count, math.isqrt(max(size, 0) // count)) for count in _CHANNELS)
                layout = next((cls(c, s, s) for c, s in squares if c * s * s == size), None)
        if layout is None or not all(0 < side <= _MAX_SIDE for side in layout[1:3]):
            raise DatasetError(
                f"the shape {shape} is not an image's; expected 1 or 3 channels, and a height and "
                f"width up to {_MAX_SIDE}, such as {DEFAULT_SHAPE}"
            )
        return layout


def has_image_suffix(path: Path) -> bool:
    """Return whether a file is named like an image."""
    return path.suffix.lower() in _SUFFIXES


@functools.cache
def _load_formats() -> tuple[str, ...]:
    """Load Pillow and its optional HEIC plugin, and return the formats to accept."""
    try:
        from PIL import Image  # noqa: PLC0415 - optional
    except ImportError as error:
        raise DatasetError("reading images needs Pillow; run `pip install pillow`") from error
    with suppress(ImportError):
        importlib.import_module("pillow_heif").register_heif_opener()
    Image.init()
    return tuple(name for name in _FORMATS if name in Image.OPEN)


@contextmanager
def _open_image(source: Path | BinaryIO) -> Iterator[Image]:
    """Open an image. Decoding errors inside the block become `UnreadableImageError`."""
    formats = _load_formats()
    from PIL import Image, UnidentifiedImageError  # noqa: PLC0415 - see `_load_formats`

    name = str(source) if isinstance(source, Path) else "the image"
    if isinstance(source, Path) and source.suffix.lower() in _RAW_SUFFIXES:
        raise UnreadableImageError(name, "in a camera's raw format")
    with source.open("rb") if isinstance(source, Path) else nullcontext(source) as file:
        if file.read(12)[4:] in _HEIC_BRANDS and "HEIF" not in formats:
            raise DatasetError(
                f"{name} is in HEIC format; run `pip install pillow-heif`, or export it as JPEG"
            )
        file.seek(0)
        try:
            with warnings.catch_warnings(action="ignore"), Image.open(file, "r", formats) as image:
                yield image
        except Image.DecompressionBombError as error:
            raise UnreadableImageError(name, _TOO_LARGE) from error
        except MemoryError:
            raise DatasetError(f"not enough memory to read {name}; scale it down first") from None
        except Exception as error:  # Decoders raise many types for damaged files.
            is_stray = isinstance(error, UnidentifiedImageError) and not (
                isinstance(source, Path) and has_image_suffix(source)
            )
            reason = "not an image" if is_stray else "corrupt or truncated"
            raise UnreadableImageError(name, reason) from error


def _is_image(path: Path) -> bool:
    """Return whether a file is named like an image, or has no suffix and starts like one."""
    if path.suffix:
        return has_image_suffix(path)
    with suppress(UnreadableImageError), _open_image(path):
        return True
    return False


def image_shape(path: Path) -> Shape:
    """Return the channels, height and width of an image file."""
    with _open_image(path) as image:
        is_gray = image.mode in ("1", "L", "LA", "F") or image.mode.startswith("I")
        return (1 if is_gray else 3, image.height, image.width)


def has_high_bit_depth(source: Path | BinaryIO) -> bool:
    """Return whether a file is a grayscale image of more than 8 bits."""
    with _open_image(source) as image:
        return image.mode == "F" or image.mode.startswith("I")


def prepare_image(
    source: Path | BinaryIO,
    shape: Shape,
    pixel_range: Sequence[float] = (),
    resize: Resizing | None = None,
) -> bytes:
    """Return an image's uint8 values for a sample of `shape`, in row-major order.

    `pixel_range` and `resize` are the model's; see `ModelInput`.

    Raises:
        UnreadableImageError: If the file is not an image, or is damaged or too large.
        DatasetError: If a package that decodes it is not installed.
        OSError: If the file cannot be opened.
    """
    return convert_image(source, shape, DepthConverter(pixel_range), resize)


def convert_image(
    source: Path | BinaryIO, shape: Shape, depth: DepthConverter, resize: Resizing | None = None
) -> bytes:
    """Prepare an image like `prepare_image`, with a converter that records lost contrast."""
    layout = ImageLayout.of(shape)
    with _open_image(source) as image:
        from PIL import Image, ImageOps  # noqa: PLC0415 - see `_load_formats`

        if image.format in ("JPEG", "MPO"):
            side = 4 * max(layout.height, layout.width)
            image.draft(None, (side, side))
        if image.width * image.height > MAX_PIXELS:
            raise Image.DecompressionBombError
        image.load()
        with suppress(Exception):  # Viewers also ignore damaged EXIF data.
            ImageOps.exif_transpose(image, in_place=True)
        opaque = _to_opaque(depth.convert(image), "L" if layout.channels == 1 else "RGB")
        if resize:
            fitted = resize.apply(opaque, layout.width, layout.height)
        else:
            fitted = ImageOps.fit(opaque, (layout.width, layout.height), Image.Resampling.BILINEAR)
    if layout.channels_last:
        return fitted.tobytes()
    return b"".join(channel.tobytes() for channel in fitted.split())


def _to_opaque(image: Image, mode: str) -> Image:
    """Composite an image on white, in strips to avoid full-size copies."""
    from PIL import Image  # noqa: PLC0415 - see `_load_formats`

    if not image.has_transparency_data:
        return image if image.mode == mode else image.convert(mode)
    opaque = Image.new(mode, image.size)
    for top in range(0, image.height, _STRIP_ROWS):
        strip = image.crop((0, top, image.width, min(top + _STRIP_ROWS, image.height)))
        white = Image.new("RGBA", strip.size, "white")
        opaque.paste(Image.alpha_composite(white, strip.convert("RGBA")).convert(mode), (0, top))
    return opaque


def _make_thumbnail(pixels: bytes, shape: Shape) -> bytes:
    from PIL import Image  # noqa: PLC0415 - see `_load_formats`

    channels, height, width, channels_last = ImageLayout.of(shape)
    planes = (
        pixels[at::channels] if channels_last else pixels[at * height * width :]
        for at in range(channels)
    )
    bands = [Image.frombytes("L", (width, height), plane) for plane in planes]
    image = Image.merge("L" if channels == 1 else "RGB", bands)
    return image.convert("L").resize(THUMBNAIL_SIZE, Image.Resampling.BOX).tobytes()


def _check_shape(shape: Shape, model: ModelInput | None) -> None:
    """Raise `DatasetError` unless images can be stored in this shape."""
    channels, height, width, channels_last = ImageLayout.of(shape)
    if model is None and channels_last and channels > 1:
        raise DatasetError(
            f"the shape {shape} has its channels last, which a model with a flat input would "
            f"misread; specify the model with --model, or use --shape {channels},{height},{width}"
        )


def _find_images(
    path: Path, model: ModelInput | None, leave_out: Collection[str], *, labeled: bool | None
) -> tuple[list[Source], DirectoryLayout]:
    if not any(map(_is_image, walk_files(path))):
        reject_dicom(path)
    layout = DirectoryLayout(_is_image, model, leave_out)
    sources = layout.find_sources(path, labeled=labeled)
    layout.notes += check_masks(sources, model.classes if model else ())
    return sources, layout


def import_images(
    path: str | Path,
    folder: str | Path,
    model: ModelInput | None = None,
    *,
    shape: Shape = DEFAULT_SHAPE,
    leave_out: Collection[str] = (),
    pixel_range: Sequence[float] = (),
) -> ImportedDataset:
    """Import a directory of images into a data folder, replacing the data there.

    Files that are not readable images are skipped, and counted in the result's notes.

    Args:
        path: A directory with one subdirectory per class, optionally below `train` and `val`.
        folder: The destination, such as a mount in a proplet's data directory.
        model: The model to prepare the images for.
        shape: The shape of a sample, if there is no model. Color channels must come first.
        leave_out: The names of class directories to skip.
        pixel_range: The values of black and white above 8 bits, if there is no model.

    Raises:
        DatasetError: If there are no images, or they do not fit the model.
        OSError: If a file cannot be read, or the folder cannot be written.
    """
    path, folder = Path(path).expanduser(), Path(folder).expanduser()
    labeled = None
    if model is not None:
        model.require_kind("image")
        shape, labeled = model.shape, not model.is_autoencoder
        if labeled and not model.class_count:
            raise DatasetError("the model is neither a classifier nor an autoencoder of images")
    _check_shape(shape, model)
    depth = DepthConverter(model.pixel_range if model else pixel_range)
    thumbnails: dict[str, bytes] = {}
    _load_formats()
    if path.is_file():
        raise DatasetError(f"{path} is a file; specify a directory with one subdirectory per class")
    sources, layout = _find_images(path, model, leave_out, labeled=labeled)
    with open_dataset(folder, model) as writer:
        for source in sources:  # before the slow part
            if source.label:
                writer.check_class(source.label, is_directory=True)
        for source in sources:
            for file in walk_files(source.path):
                try:
                    pixels = convert_image(file, shape, depth, model.resize if model else None)
                except UnreadableImageError as error:
                    layout.skipped.add(file, error.reason)
                    continue
                writer.add(array("B", pixels), shape, source.label, held_out=source.held_out)
                writer.summary.add_image(pixels, source.label)
                caption = source.label or class_name(file.name)
                if len(thumbnails) < MAX_THUMBNAILS and caption not in thumbnails:
                    thumbnails[caption] = _make_thumbnail(pixels, shape)
        writer.preview = preview_images(list(thumbnails.items()))
        writer.notes += [*layout.notes, *layout.skipped.notes(), *depth.check()]
        return writer.commit(folder, model.image_kind if model else "image")
