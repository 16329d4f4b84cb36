"""Preparing images, text and time series for graph models, as `roost data import` does.

from roost.datasets import ModelInput, import_images

import_images("photos", "data/train", ModelInput.from_file("cnn.safetensors"))

The package does not need NumPy, which small devices lack.
"""

from roost.datasets.errors import DatasetError
from roost.datasets.images import import_images, prepare_image
from roost.datasets.model_input import ModelInput
from roost.datasets.series import SeriesOptions, import_series
from roost.datasets.text import import_text, prepare_text
from roost.datasets.tokenizers import Tokenizer
from roost.datasets.writer import ImportedDataset

__all__ = [
    "DatasetError",
    "ImportedDataset",
    "ModelInput",
    "SeriesOptions",
    "Tokenizer",
    "import_images",
    "import_series",
    "import_text",
    "prepare_image",
    "prepare_text",
]
