"""Support for Hugging Face checkpoints: their tensor names and configuration files.

`from_pretrained` renames some tensors and ignores others. A round does the same when it loads such
a checkpoint, and uses the checkpoint's names again in its update.
"""

import json
import re
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from typing import Any

from roost.train.errors import ModelMismatchError
from roost.train.frameworks.peft_adapters import adapter_name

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

    Raises:
        ModelMismatchError: If ``from_pretrained`` splits, merges or otherwise converts a tensor,
            or renames two tensors to one name.
    """
    prefix = getattr(module, "base_model_prefix", None)
    if not isinstance(prefix, str) or all(name in own for name in stored):
        return {}
    renamed = _find_renamed(module, own, stored, prefix)
    unused = [*_LEGACY_BUFFERS, *(getattr(module, "_keys_to_ignore_on_load_unexpected", ()) or ())]
    matches: dict[str, str | None] = {}
    taken = set(stored) - renamed.keys()
    for name in stored:
        if name in own and name not in renamed:
            continue
        candidates = renamed.get(name) or _candidates(name, own, prefix)
        if len(candidates) == 1 and not candidates & taken:
            taken |= candidates
            matches[name] = candidates.pop()
        elif name in own:  # omitting it would load it under its old name
            raise ModelMismatchError(
                f"cannot load {name!r} from the checkpoint: transformers renames it to "
                f"{min(candidates)!r}, which is ambiguous; save it again with `save_pretrained`"
            )
        elif not candidates and any(re.search(pattern, name) for pattern in unused):
            matches[name] = None
    return matches


def _find_renamed(
    module: Any, own: Collection[str], stored: Collection[str], prefix: str
) -> dict[str, set[str]]:
    """Return the module's candidate names for each stored tensor that transformers renames."""
    renamed = {}
    for name, (target, converter) in _apply_conversion_mapping(module, stored).items():
        candidates = _candidates(target, own, prefix)
        if candidates and converter is not None:
            raise ModelMismatchError(
                f"cannot load {name!r} from the checkpoint: transformers converts its values into "
                f"{min(candidates)!r}, and Roost can only rename tensors. Save the model with "
                "`save_pretrained(DIR, save_original_format=False)` and use that directory, or "
                "skip the push and let the script create the first version of a new model"
            )
        if candidates and target != name:
            renamed[name] = candidates
    return renamed


def _apply_conversion_mapping(
    module: Any, stored: Collection[str]
) -> dict[str, tuple[str, str | None]]:
    """Apply the weight conversion mapping of transformers 5 to a checkpoint's names.

    Returns:
        By stored name, the new name and the pattern of the converter that changes the tensor's
        values, if any. The result is empty if the library has no compatible mapping.
    """
    with suppress(Exception):  # this API is internal, so any version may lack or change it
        mapping = sys.modules["transformers.conversion_mapping"]
        loading = sys.modules["transformers.core_model_loading"]
        transforms = mapping.get_model_conversion_mapping(getattr(module, "_orig_mod", module))
        renamings = [item for item in transforms if isinstance(item, loading.WeightRenaming)]
        converters = [item for item in transforms if isinstance(item, loading.WeightConverter)]
        results = {}
        for name in sorted(stored, key=loading.dot_natural_key):  # some renamings are stateful
            target, converter = loading.rename_source_key(name, renamings, converters)
            results[name] = target, converter
        return results
    return {}


def _candidates(name: str, own: Collection[str], prefix: str) -> set[str]:
    if name in own:
        return {name}
    return {variant for variant in _variants(name, prefix) if variant in own}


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
            adapter = module.peft_config[adapter_name(module)].to_dict()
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
