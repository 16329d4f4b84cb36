"""Converting grayscale images of more than 8 bits (rule DATASET-015)."""

from __future__ import annotations

import math
import zlib
from typing import TYPE_CHECKING, Final, cast

from roost.datasets.errors import DatasetError
from roost.tables.stored_checks import FLAT_LEVELS
from roost.wire.notes import Note

if TYPE_CHECKING:
    from collections.abc import Sequence

    from PIL.Image import Image

_OVERSHOOT: Final = 0.1
"""The fraction of the range by which values may exceed it, as they do after filtering."""
_MAX_KIND_LENGTH: Final = 15
"""The longest `kind` that every release of the training guest can read."""


def check_pixel_range(values: Sequence[float]) -> tuple[float, ...]:
    """Return a pixel range, which may be empty, or raise `DatasetError` if it is invalid."""
    match tuple(map(float, values)):
        case ():
            return ()
        case (low, high) if -math.inf < low < high < math.inf:
            return low, high
    raise DatasetError(f"--pixel-range must be LOW,HIGH, such as 0,4095; got {tuple(values)}")


def kind_with_range(pixel_range: Sequence[float]) -> str:
    """Return a `kind` that names the range, so that every guest compares it (DATASET-016)."""
    kind = "image:{:.15g},{:.15g}".format(*pixel_range)
    return kind if len(kind) <= _MAX_KIND_LENGTH else f"image:{zlib.crc32(kind.encode()):08x}"


class DepthConverter:
    """A converter to 8 bits, which records the contrast that images lose.

    Args:
        pixel_range: The values that become black and white; empty uses the range of the data type.
    """

    def __init__(self, pixel_range: Sequence[float] = ()) -> None:
        self._range = check_pixel_range(pixel_range)
        self._images = self._degraded = self._blank = 0
        self._low, self._high = math.inf, -math.inf

    def convert(self, image: Image) -> Image:
        """Return the image with 8 bits per channel."""
        self._images += 1
        if image.mode != "F" and not image.mode.startswith("I"):
            return image
        image = image if image.mode == "F" else image.convert("I")
        low, high = cast("tuple[float, float]", image.getextrema())
        if math.isnan(low):  # Pillow skips NaN, except in the first pixel.
            values = memoryview(image.tobytes()).cast("f")
            low, high = (f(filter(math.isfinite, values), default=0) for f in (min, max))
        black, white = self._range or (0, 65535 if image.mode == "I" else 1 if high <= 1 else 255)
        factor, margin = 255 / (white - black), _OVERSHOOT * (white - black)
        result = image.point(lambda value: value * factor + (0.5 - black * factor)).convert("L")
        darkest, brightest = cast("tuple[int, int]", result.getextrema())
        self._low, self._high = min(self._low, low), max(self._high, high)
        if low < high:
            is_lossy = brightest - darkest <= FLAT_LEVELS or max(black - low, high - white) > margin
            self._blank += darkest == brightest
            self._degraded += darkest == brightest if self._range else is_lossy
        return result

    def check(self) -> list[Note]:
        """Return a warning if images lost their contrast.

        Raises:
            DatasetError: If all images became blank.
        """
        if not self._degraded:
            return []
        problem = (
            f"{self._degraded} of {self._images} images lose their contrast in 8 bits: the values "
            f"are from {self._low:.6g} to {self._high:.6g}. Set the range for all devices with "
            "--pixel-range LOW,HIGH, in `roost model init` if there is a model"
        )
        if self._blank == self._images:
            raise DatasetError(problem)
        return [Note.warning(problem)]
