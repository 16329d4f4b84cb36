"""Warnings about modules that convert correctly, but will not train as their author expects."""

from collections.abc import Iterator

import torch
from roost.datasets import ModelInput
from roost.datasets.pretrained_tokenizer import PretrainedTokenizer
from roost.modeling.torch_graph.converted import ConvertedModel
from roost.wire.name_lists import quote_names
from roost.wire.notes import Note


def gradient_warnings(module: torch.nn.Module, converted: ConvertedModel) -> Iterator[Note]:
    """Yield a warning if the loss does not reach some trainable parameters."""
    unreached = [
        name
        for name, parameter in module.named_parameters()
        if parameter.requires_grad and parameter.numel() and name not in converted.trained
    ]
    if not unreached:
        return
    cause = "the output does not depend on them"
    if converted.output_count > 1:
        cause = (
            f"the module returns {converted.output_count} outputs, and the loss uses only output "
            f"0, of shape {converted.output_shape}. Select another with --output-index N"
        )
    yield Note.warning(f"{quote_names(unreached)} will not be trained: {cause}")


def tokenizer_warnings(
    module: torch.nn.Module, model: ModelInput, *, has_foreign_weights: bool
) -> Iterator[Note]:
    """Yield a warning if a pretrained embedding would receive tokens that it was not trained on.

    Args:
        module: The module.
        model: The description of its input.
        has_foreign_weights: Whether weights were loaded without stating their tokenizer.
    """
    if model.tokenizer is None or isinstance(model.tokenizer, PretrainedTokenizer):
        return
    is_from_hub = any(getattr(part, "name_or_path", "") for part in module.modules())
    is_frozen = any(
        part.num_embeddings == model.embedding_rows and not part.weight.requires_grad
        for part in module.modules()
        if isinstance(part, torch.nn.Embedding)
    )
    if is_from_hub or (model.tokenizer.type == "hash" and (is_frozen or has_foreign_weights)):
        yield Note.warning(
            "the embedding is frozen or pretrained, but imported text gets Roost's "
            f"{model.tokenizer.type} tokenizer, whose ids refer to other rows. For word vectors, "
            "pass --vocabulary with the words from row 2 on; for WordPiece or BPE, pass a "
            "classifier's Hugging Face name as --tokenizer, or give devices token ids as x.npy"
        )
