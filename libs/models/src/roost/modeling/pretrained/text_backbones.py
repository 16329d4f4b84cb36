"""Text models from Transformers and Sentence Transformers."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import torch
from roost.chassis.user_errors import UsageError
from roost.datasets.text import DEFAULT_WINDOW
from roost.modeling.example_input import tokenized_example
from roost.modeling.hugging_face import load_tokenizer, load_transformer, read_json
from roost.modeling.pretrained.classifier import Backbone

Pooling = Callable[[torch.Tensor, torch.Tensor], torch.Tensor]

# Each takes hidden states (N, T, D) and a mask (N, T, 1).
_POOLINGS: Final[Mapping[str, Pooling]] = {
    "cls": lambda states, _: states[:, 0],
    "max": lambda states, mask: states.masked_fill(mask == 0, -1e9).amax(1),
    "mean": lambda states, mask: (states * mask).sum(1) / mask.sum(1).clamp(min=1),
}


def load_text_backbone(source: str, shape: Sequence[int] | None, *, keeps_head: bool) -> Backbone:
    """Load a text model with its tokenizer. A `shape` of None gives the default length."""
    tokenizer = load_tokenizer(source)
    auto_class = "AutoModelForSequenceClassification" if keeps_head else "AutoModel"
    module, missing = load_transformer(source, auto_class)
    limit = getattr(module.config, "max_position_embeddings", None) or float("inf")
    # RoBERTa's positions start after the id of its padding token.
    limit -= getattr(getattr(module.base_model, "embeddings", None), "padding_idx", -1) + 1
    shape = shape or (int(min(DEFAULT_WINDOW, limit)),)
    if shape[0] > limit:
        raise UsageError(f"{source} takes at most {limit} tokens, got --shape {shape[0]}")
    pool = None if keeps_head else _read_pooling(source)
    if pool and module.config.is_encoder_decoder:
        module = module.get_encoder()
        missing = {name.removeprefix("encoder.") for name in missing}
    if pool and getattr(module, "pooler", None) is not None:
        module.pooler = None

    def run(model: Any, tokens: torch.Tensor) -> torch.Tensor:
        mask = (tokens != tokenizer.pad).long()
        output = model(input_ids=tokens, attention_mask=mask)[0]
        return pool(output, mask.unsqueeze(2).float()) if pool else output

    return Backbone(module, run, tokenized_example(tokenizer, shape), keeps_head, missing)


def _read_pooling(source: str) -> Pooling:
    """Return the pooling of a Sentence Transformers model, and the mean for any other model."""
    modes = ["mean"]
    for step in read_json(source, "modules.json") or ():
        kind = step["type"].rpartition(".")[2]
        if kind == "Pooling":
            config = read_json(source, f"{step['path']}/config.json")
            modes = [
                str(value) if key == "pooling_mode" else key.split("_")[2]
                for key, value in config.items()
                if key.startswith("pooling_mode") and value
            ]
        elif kind not in ("Transformer", "Normalize"):
            modes.append(kind)
    if len(modes) != 1 or modes[0] not in _POOLINGS:
        raise UsageError(
            f"{source} pools its tokens with {' and '.join(modes)}, but only one of "
            f"{', '.join(_POOLINGS)} is supported; convert a module of your own with --torch"
        )
    return _POOLINGS[modes[0]]
