"""Matching of the tensor names in a Hugging Face checkpoint to those of the module it belongs to.

`from_pretrained` renames some tensors and ignores others. A round does the same when it loads such
a checkpoint, and uses the checkpoint's names again in its update.
"""

import re
from collections.abc import Collection, Iterator
from typing import Any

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
