"""Support for Hugging Face checkpoints: their tensor names and configuration files.

`from_pretrained` renames some tensors and ignores others. A round does the same when it loads such
a checkpoint, and uses the checkpoint's names again in its update.
"""

import json
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Any

ADAPTER_CONFIG = "roost.file.adapter_config.json"
"""The metadata key that marks a model as a peft adapter."""

_LEGACY_BUFFERS = (
    r"(^|\.)(attn|attention|crossattention)\.(masked_)?bias$",
    r"(^|\.)rotary_emb\.inv_freq$",
    r"(^|\.)position_ids$",
)
_LEGACY_SUFFIXES = {"LayerNorm.gamma": "LayerNorm.weight", "LayerNorm.beta": "LayerNorm.bias"}


def match_checkpoint_names(
    module: Any, own: Collection[str], stored: Collection[str]
) -> dict[str, str | None]:
    """Return the module's name for each stored tensor that it knows under another name.

    Args:
        module: A PyTorch module. Only those of the transformers library have such tensors.
        own: The names in the module's ``state_dict()``.
        stored: The names in the checkpoint.

    Returns:
        The module's names by stored name, with None for a tensor that the module no longer uses.
        Ambiguous and unknown names are omitted, so that they are reported as mismatches.
    """
    prefix = getattr(module, "base_model_prefix", None)
    if not isinstance(prefix, str):
        return {}
    unused = [*_LEGACY_BUFFERS, *(getattr(module, "_keys_to_ignore_on_load_unexpected", ()) or ())]
    matches: dict[str, str | None] = {}
    taken = set(stored)
    for name in stored:
        if name in own:
            continue
        candidates = {variant for variant in _variants(name, prefix) if variant in own}
        if len(candidates) == 1 and not candidates & taken:
            taken |= candidates
            matches[name] = candidates.pop()
        elif not candidates and any(re.search(pattern, name) for pattern in unused):
            matches[name] = None
    return matches


def _variants(name: str, prefix: str) -> Iterator[str]:
    for old, new in _LEGACY_SUFFIXES.items():
        if name.endswith(old):
            name = name.removesuffix(old) + new
    yield from (name, f"{prefix}.{name}", name.removeprefix(f"{prefix}."))


def config_metadata(module: Any, *, is_complete: bool) -> dict[str, str]:
    """Return a module's configuration files as model metadata, for ``roost model pull`` to write.

    Args:
        module: A PyTorch module. The result is empty unless it is from transformers or peft.
        is_complete: Whether the model includes all of the module's weights.
    """
    files: dict[str, str] = {}
    with suppress(Exception):  # these files are optional, and a custom config may raise anything
        if hasattr(module, "peft_config"):
            adapter = module.peft_config["default"].to_dict()
            files[ADAPTER_CONFIG] = json.dumps(adapter, indent=2, sort_keys=True, default=sorted)
        elif is_complete:
            module = getattr(module, "_orig_mod", module)  # as wrapped by torch.compile
            files["roost.file.config.json"] = _config_json(module)
            if generation := getattr(module, "generation_config", None):
                files["roost.file.generation_config.json"] = generation.to_json_string()
    return {"format": "pt", **files} if files else {}


def _config_json(module: Any) -> str:
    """Return ``config.json`` as ``save_pretrained`` writes it."""
    config = json.loads(module.config.to_json_string())
    config.pop("_name_or_path", None)  # it may be a path on the device
    dtype = str(module.dtype).removeprefix("torch.")
    config["architectures"] = [type(module).__name__]
    config["torch_dtype" if "torch_dtype" in config else "dtype"] = dtype
    return json.dumps(config, indent=2, sort_keys=True) + "\n"
