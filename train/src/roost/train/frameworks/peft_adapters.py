"""The names that a PEFT module's tensors have in its adapter file, according to PEFT itself."""

import json
import re
import sys
import warnings
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any

from roost.train.errors import ModelMismatchError

_PREFIX = "base_model.model."
_PROMPT = "prompt_embeddings"
_MODULE_ONLY = re.compile(
    r"^base_model\.(model\.)?|(?<=lora_magnitude_vector)\.default\.weight$"
    r"|(\.modules_to_save)?\.default(?=\.|$)"
)


def adapter_name(module: Any) -> str:
    """Return the name of a module's active adapter."""
    active = getattr(module, "active_adapters", None) or list(module.peft_config)
    return str((active() if callable(active) else active)[0])


def file_names_metadata(
    module: Any, state: Mapping[str, Any], sent: Collection[str]
) -> dict[str, str]:
    """Return model metadata with the adapter file's irregular names (MODEL-090).

    Args:
        module: A module with PEFT adapters.
        state: Its ``state_dict()``.
        sent: The names of the tensors that it exchanges.
    """
    sources = _find_sources(module, state)
    irregular = {
        source
        for name, source in sources.items()
        if source is None or source not in sent or name != source.replace(".default", "")
    }
    names = {name: source for name, source in sources.items() if source in irregular}
    return {"roost.adapter_names": json.dumps(names)} if names else {}


def match_adapter_names(
    module: Any, state: Mapping[str, Any], stored: Collection[str]
) -> dict[str, str | None]:
    """Return the module's name for each stored tensor of an adapter that has another name.

    Raises:
        ModelMismatchError: If the adapter holds a prompt that the module computes.
    """
    unknown = [name for name in stored if name not in state]
    if not unknown:
        return {}
    sources = _find_sources(module, state)
    if _PROMPT in unknown and sources.get(_PROMPT, "") is None:
        raise ModelMismatchError(
            "cannot train this adapter further: PEFT saved only the output of its prompt encoder. "
            "Skip the push, and let the script create the first version of a new model"
        )
    known = {_MODULE_ONLY.sub("", name): name for name in state}
    known |= {_MODULE_ONLY.sub("", name): source for name, source in sources.items() if source}
    matches: dict[str, str | None] = {}
    taken = set(stored)
    for name in unknown:
        if (source := known.get(_MODULE_ONLY.sub("", name))) and source not in taken:
            matches[name] = source
            taken.add(source)
    return matches


def _find_sources(module: Any, state: Mapping[str, Any]) -> dict[str, str | None]:
    """Return the module's name for each tensor that PEFT saves; None if PEFT computes it."""
    # Without these names, adapters are still converted by the rule for LoRA.
    with suppress(Exception), warnings.catch_warnings():
        warnings.simplefilter("ignore")
        peft, module = sys.modules["peft"], getattr(module, "_orig_mod", module)
        saved = peft.get_peft_model_state_dict(
            module, adapter_name=adapter_name(module), save_embedding_layers=False
        )
        owners = {
            (value.data_ptr(), value.shape): name for name, value in reversed([*state.items()])
        }
        prefix = "" if isinstance(module, peft.PeftModel) else _PREFIX
        sources = {
            prefix + name: owners.get((value.data_ptr(), value.shape))
            for name, value in saved.items()
        }
        if _PROMPT in saved:
            sources[_PROMPT] = _find_prompt(module, saved[_PROMPT], sources.values())
        return sources
    return {}


def _find_prompt(module: Any, prompt: Any, saved: Collection[str | None]) -> str | None:
    """Return the name of the parameter that is the prompt itself, unless others contribute."""
    encoder = f"prompt_encoder.{adapter_name(module)}"
    parameters = dict(module.get_submodule(encoder).named_parameters(encoder))
    names = [name for name in parameters if name not in saved or "embedding" in name]
    is_prompt = len(names) == 1 and parameters[names[0]].shape == prompt.shape
    return names[0] if is_prompt else None
