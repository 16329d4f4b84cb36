"""Image models from timm and Transformers."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import numpy as np
import torch
from roost.chassis.user_errors import UsageError
from roost.datasets.resizing import Resizing
from roost.modeling.example_input import Example, check_shape
from roost.modeling.hugging_face import load_transformer, require_package
from roost.modeling.pretrained.classifier import Backbone

_FILTERS: Final = {2: "bilinear", 3: "bicubic"}
_CONVNEXT_STRETCH_SIZE: Final = 384
_MAX_SHIFT_PIXELS: Final = 1.5
"""The libraries round their crop to whole pixels."""
_MAX_ROUNDING: Final = 1 / 255


@dataclass(frozen=True)
class _Transform:
    """A model's preprocessing for evaluation. Devices resize, and the graph normalizes."""

    shape: Sequence[int]
    resize: Resizing
    mean: Any
    std: Any
    is_bgr: bool = False

    def normalize(self, pixels: torch.Tensor) -> torch.Tensor:
        mean, std = (torch.tensor(values).view(-1, 1, 1) for values in (self.mean, self.std))
        return ((pixels.flip(-3) if self.is_bgr else pixels) - mean) / std

    def check(self, original: Callable[[Any], Any]) -> None:
        """Raise `UsageError` unless the library's own transform agrees on color gradients."""
        channels, height, width = self.shape
        down, across = np.mgrid[0:255:480j, 0:255:640j]
        colors = np.stack([across, down, 255 - across], axis=2).astype(np.uint8)
        image = require_package("PIL.Image", "pillow").fromarray(colors)
        image = image.convert("L") if channels == 1 else image
        pixels = np.atleast_3d(np.array(self.resize.apply(image, width, height))).transpose(2, 0, 1)
        actual, expected = self.normalize(torch.tensor(pixels) / 255), original(image)
        allowed = (_MAX_SHIFT_PIXELS / min(height, width) + 2 * _MAX_ROUNDING) / np.min(self.std)
        if actual.shape != expected.shape or (actual - expected).abs().max() > allowed:
            raise UsageError(
                "devices cannot reproduce the model's image processor, which does more than crop, "
                "resize and normalize; convert a module of your own with --torch"
            )

    def example(self, shape: Sequence[int] | None) -> Example:
        shape = check_shape(shape or self.shape)
        if len(shape) != len(self.shape) or shape[0] != self.shape[0]:
            raise UsageError(f"--shape must be {self.shape[0]},HEIGHT,WIDTH, got {shape}")
        batch = np.random.default_rng(0).random((1, *shape), np.float32)
        return Example(batch, "image", resize=self.resize)


def load_timm_backbone(source: str, shape: Sequence[int] | None, *, keeps_head: bool) -> Backbone:
    """Load a timm model. A `shape` of None gives the size that it was trained on."""
    timm = require_package("timm")
    location = "local-dir" if Path(source).is_dir() else "hf-hub"
    module = timm.create_model(f"{location}:{source}", pretrained=True)
    if not keeps_head:
        module.reset_classifier(0)
    config = timm.data.resolve_model_data_config(module)
    resize = Resizing(config["crop_pct"], config["interpolation"], config["crop_mode"] == "squash")
    transform = _Transform(config["input_size"], resize, config["mean"], config["std"])
    transform.check(timm.data.create_transform(**config))
    return Backbone(
        module, lambda model, x: model(transform.normalize(x)), transform.example(shape), keeps_head
    )


def load_image_backbone(source: str, shape: Sequence[int] | None) -> Backbone:
    """Load an image model of Transformers. A `shape` of None gives its processor's size."""
    require_package("PIL.Image", "pillow")
    # The top-level name demands torchvision, although the processors also work with Pillow.
    auto = require_package("transformers.models.auto.image_processing_auto", "transformers")
    processor = auto.AutoImageProcessor.from_pretrained(source, trust_remote_code=False)
    module, missing = load_transformer(source, "AutoModelForImageClassification")
    transform = _read_processor(processor.to_dict(), getattr(module.config, "num_channels", 3))
    transform.check(lambda image: processor(image, return_tensors="pt")["pixel_values"][0])
    return Backbone(
        module,
        lambda model, x: model(pixel_values=transform.normalize(x))[0],
        transform.example(shape),
        has_head=True,
        missing=missing,
    )


def _read_processor(config: dict[str, Any], channels: int) -> _Transform:
    edge = config["size"].get("shortest_edge")
    height, width = (edge or config["size"][side] for side in ("height", "width"))
    crop, stretch = 1.0, not edge
    if config.get("do_center_crop"):
        crop = config["crop_size"]["height"] / height
        height, width = config["crop_size"]["height"], config["crop_size"]["width"]
    elif config.get("crop_pct"):
        stretch = height >= _CONVNEXT_STRETCH_SIZE
        crop = 1.0 if stretch else config["crop_pct"]
    resize = Resizing(crop, _FILTERS.get(config["resample"], str(config["resample"])), stretch)
    mean, std = (
        (config["image_mean"], config["image_std"]) if config.get("do_normalize") else (0, 1)
    )
    is_bgr = bool(config.get("do_flip_channel_order"))
    return _Transform((channels, height, width), resize, mean, std, is_bgr)
