"""Conversion of a PEFT adapter's tensor names between its file and its PyTorch module.

The module's names include the adapter's name, `default`, and the file's names do not. Roost stores
the module's names, because devices train the module.
"""

import re
from collections.abc import Sequence
from typing import Final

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
