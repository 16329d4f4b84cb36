"""Graph models from pretrained models. Importing this module does not import PyTorch."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from roost.chassis.user_errors import UsageError
from roost.datasets.writer import class_name
from roost.modeling.default_hyperparams import HYPERPARAMS_KEY
from roost.modeling.example_input import Example, parse_names
from roost.modeling.hugging_face import loading, read_json, require_package
from roost.modeling.torch_graph.converter import require_torch
from roost.modeling.torch_models import convert_and_compare
from roost.wire.notes import NoteCallback

if TYPE_CHECKING:
    from roost.modeling.pretrained.classifier import Classifier
    from roost.protocol.round.formats.model import Model

MAX_LORA_RANK: Final = 256
_PHONE_PHOTO_SIDE: Final = 256
_NEW_HEAD: Final = {"optimizer": "sgd", "lr": 0.1, "momentum": 0.9, "epochs": 10}
_OWN_HEAD: Final = {"optimizer": "adamw", "lr": 0.001, "epochs": 3}
_LORA: Final = {"optimizer": "adamw", "lr": 0.001, "epochs": 2, "batch_size": 8}


def model_from_pretrained(
    source: str | Path,
    *,
    classes: Sequence[str] = (),
    lora: int | None = None,
    shape: Sequence[int] | None = None,
    seed: int = 0,
    notify: NoteCallback = lambda _: None,
) -> Model:
    """Convert a pretrained model, and check that the training guest trains it as PyTorch does.

    See `roost.client.model_api.Models.init_from_pretrained` for the arguments. `notify` receives
    a description of the result.

    Raises:
        UsageError: If the model cannot be loaded or converted.
    """
    module, example = load_classifier(source, classes=classes, lora=lora, shape=shape, seed=seed)
    hyperparams = json.dumps(_LORA if lora else _NEW_HEAD if classes else _OWN_HEAD)
    trained = sum(weight.numel() for weight in module.parameters() if weight.requires_grad)
    total = sum(weight.numel() for weight in module.parameters())
    notify(f"devices train {trained:,} of {total:,} parameters, by default with {hyperparams}")
    if example.resize and min(example.batch.shape[2:]) > _PHONE_PHOTO_SIDE:
        notify(
            f"the phone page stores photos at {_PHONE_PHOTO_SIDE} pixels, and refuses this model; "
            "to include phones, set a smaller --shape"
        )
    return convert_and_compare(
        module,
        example,
        "cross_entropy",
        {"classes": example.classes},
        notify,
        metadata={HYPERPARAMS_KEY: hyperparams},
    )


def load_classifier(
    source: str | Path,
    *,
    classes: Sequence[str] = (),
    lora: int | None = None,
    shape: Sequence[int] | None = None,
    seed: int = 0,
) -> tuple[Classifier, Example]:
    """Return the PyTorch module that `model_from_pretrained` converts, and its example."""
    names = parse_names("--classes", classes, class_name)
    if len(names) == 1:
        raise UsageError(f"--classes needs at least two names, got only {names[0]!r}")
    if lora is not None and not 1 <= lora <= MAX_LORA_RANK:
        raise UsageError(f"--lora must be a rank from 1 to {MAX_LORA_RANK}, got {lora}")
    source, config = _find_model(source)
    require_torch()
    import torch  # noqa: PLC0415 - optional, and slow to load
    from roost.modeling.pretrained import classifier, image_backbones, text_backbones  # noqa: PLC0415 - need torch

    labels = names or _own_classes(source, config)
    with loading(source), torch.random.fork_rng(devices=[]):
        torch.default_generator.manual_seed(seed)
        if "architecture" in config:
            backbone = image_backbones.load_timm_backbone(source, shape, keeps_head=not names)
        elif "vocab_size" in config:
            backbone = text_backbones.load_text_backbone(source, shape, keeps_head=not names)
        else:
            backbone = image_backbones.load_image_backbone(source, shape)
        module = classifier.Classifier(backbone, len(names), lora)
    return module, replace(backbone.example, classes=labels)


def _find_model(source: str | Path) -> tuple[str, Mapping[str, Any]]:
    """Return a model's directory or name, and its configuration."""
    hint = "; specify a directory, or a name on the Hugging Face Hub such as timm/resnet18.a1_in1k"
    path = Path(source).expanduser()
    if path.is_dir():
        source = str(path)
    elif isinstance(source, Path) or path.exists() or source.startswith((".", "/", "~")):
        raise UsageError(f"{source} is not a directory{hint}")
    elif "/" not in source:
        source = _expand_timm_name(source)
    with loading(source, hint):
        config = read_json(source, "config.json")
    if not isinstance(config, dict):
        raise UsageError(f"{source} has no config.json{hint}")
    return source, config


def _expand_timm_name(name: str) -> str:
    """Return the Hub's name for a timm model such as `resnet18`, or else `name` itself."""
    with suppress(UsageError, RuntimeError):  # timm is not installed, or the tag is unknown
        config = require_package("timm").get_pretrained_cfg(name)
        return str(getattr(config, "hf_hub_id", None) or name)
    return name


def _own_classes(source: str, config: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the classes of a model's head: their names if they are distinct, else numbers."""
    labels = config.get("id2label") or {"0": "0", "1": "1"}
    names = [labels[key] for key in sorted(labels, key=int)]
    heads = ("ForSequenceClassification", "ForImageClassification")
    if "architecture" in config:
        names = config.get("label_names") or [*range(config.get("num_classes", 0))]
    elif not any(name.endswith(heads) for name in config.get("architectures") or ()):
        names = []
    if len(names) <= 1 or config.get("problem_type") not in (None, "single_label_classification"):
        raise UsageError(f"{source} has no head that chooses one class; add one with --classes A,B")
    names = [class_name(str(name)) for name in names]
    return tuple(names if len({*names}) == len(names) else map(str, range(len(names))))
