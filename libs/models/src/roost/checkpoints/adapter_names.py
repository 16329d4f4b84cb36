"""Conversion of a PEFT adapter's tensor names between its file and its PyTorch module.

The module's names include the adapter's name, `default`, and the file's names do not. Roost stores
the module's names, because devices train the module.
"""

import json
import re
from collections.abc import Collection, Mapping, Sequence
from typing import Final

FILE_NAMES: Final = "roost.adapter_names"
PROMPT: Final = "prompt_embeddings"
_PROMPT_ENCODER: Final = "prompt_encoder."
_PROMPT_TABLE: Final = "prompt_encoder.default.embedding.weight"
_SAVED_MODULE: Final = ".modules_to_save.default"
_LORA_LAYER: Final = re.compile(r"\.lora_(?:A|B|embedding_A|embedding_B)(?=\.|$)")
_MAGNITUDE: Final = ".lora_magnitude_vector"
_ADAPTER_NAME: Final = re.compile(r"(?:\.modules_to_save)?\.default(?=\.|$)")


def to_module_name(name: str, modules_to_save: Sequence[str]) -> str:
    """Return the name that a tensor of a LoRA adapter file has in the module."""
    if name.endswith(_MAGNITUDE):
        return f"{name}.default.weight"
    if _LORA_LAYER.search(name):
        return _LORA_LAYER.sub(r"\g<0>.default", name)
    for module in modules_to_save:
        before, found, after = name.partition(f".{module}.")
        if found:
            return f"{before}.{module}{_SAVED_MODULE}.{after}"
    return name


def to_file_name(name: str) -> str:
    """Return the name that a tensor of the module has in an adapter file."""
    return _ADAPTER_NAME.sub("", name).replace(f"{_MAGNITUDE}.weight", _MAGNITUDE)


def plan_adapter_file(
    stored: Collection[str], metadata: Mapping[str, str]
) -> dict[str, str | None]:
    """Return the model's name for each tensor of its adapter file (MODEL-090).

    None stands for a tensor that PEFT expects and the model lacks.
    """
    recorded = _recorded_names(metadata)
    encoder = [name for name in stored if name.startswith(_PROMPT_ENCODER)]
    # Stored: 0.2.0
    if encoder and not recorded:  # Earlier releases recorded no names.
        recorded = {PROMPT: _PROMPT_TABLE if encoder == [_PROMPT_TABLE] else ""}
    # `add_adapter` of transformers does not wrap the model, but saves it as if it did.
    is_wrapped = any(name.startswith(("base_model.", _PROMPT_ENCODER, PROMPT)) for name in stored)
    prefix, irregular = "" if is_wrapped else "base_model.model.", set(recorded.values())
    return {
        **{prefix + to_file_name(name): name for name in stored if name not in irregular},
        **{name: source if source in stored else None for name, source in recorded.items()},
    }


def _recorded_names(metadata: Mapping[str, str]) -> dict[str, str]:
    try:
        names = json.loads(metadata[FILE_NAMES])
        return {name: str(source or "") for name, source in names.items()}
    except (KeyError, ValueError, AttributeError, RecursionError):
        return {}
