"""Graph models from PyTorch modules. Importing this module does not import PyTorch."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Unpack

import numpy as np
from roost.chassis.user_errors import UsageError
from roost.datasets import ModelInput
from roost.modeling.default_hyperparams import with_model_defaults
from roost.modeling.example_input import (
    Example,
    InputOptions,
    declare_input,
    read_example,
    with_pretrained_tokenizer,
)
from roost.modeling.graph_models import graph_model
from roost.modeling.torch_graph.converter import convert_module, require_torch
from roost.modeling.training_memory import estimate_tab_bytes, estimate_training_memory
from roost.wire.notes import Note, NoteCallback, NoteLike

if TYPE_CHECKING:
    import torch
    from numpy.typing import NDArray
    from roost.protocol.round.formats.model import Model

IGNORE_INDEX: Final = -100
_IMAGE_RANK: Final = 3
_DEFAULT_BATCH_SIZE: Final = 32
_PHONE_MEMORY_MB: Final = 1024


def model_from_torch(
    module: torch.nn.Module | str,
    example: NDArray[Any] | torch.Tensor | tuple[Any, ...] | Mapping[str, Any] | str | Path,
    loss: str,
    *,
    weights: str | Path | None = None,
    ignore_index: int = IGNORE_INDEX,
    seed: int = 0,
    output_index: int | None = None,
    notify: NoteCallback = lambda _: None,
    **input_options: Unpack[InputOptions],
) -> Model:
    """Convert a PyTorch module, and check that the training guest trains it as PyTorch does.

    See `roost.client.model_api.Models.init_from_torch` for the arguments. `notify` receives a
    description of what the model publishes about the example, and any warnings.

    Raises:
        UsageError: If the module cannot be loaded or converted, or the two results differ.
    """
    require_torch()
    sample = read_example(example, input_options)
    for note in sample.notes:
        notify(note)
    import torch  # noqa: PLC0415 - optional, and slow to load
    from roost.modeling import torch_loading, torch_warnings  # noqa: PLC0415 - need torch

    with torch_loading.open_module(module, seed) as loaded:
        sample = _adapt_inputs(loaded, sample, input_options, notify)
        samples = sample.batch
        if output_index is not None:
            torch_loading.select_output(loaded, output_index)
        has_embedding = any(isinstance(part, torch.nn.Embedding) for part in loaded.modules())
        if samples.dtype == np.uint8 and (samples.ndim >= _IMAGE_RANK or not has_embedding):
            samples = samples / 255  # pixels, which the guest scales in the same way
        samples = samples.astype(np.int64 if samples.dtype.kind in "iu" else np.float32)
        # Two copies, because `squeeze()` would remove the batch axis of a single sample.
        torch_loading.check_forward_pass(loaded, np.concatenate([samples, samples]), sample.hint)
        if weights is not None:
            torch_loading.load_weights(loaded, Path(weights).expanduser())
        sample = replace(sample, batch=samples)
        model = convert_and_compare(
            loaded, sample, loss, input_options, notify, ignore_index=ignore_index
        )
        for warning in torch_warnings.tokenizer_warnings(
            loaded,
            ModelInput.from_metadata(model.metadata),
            has_foreign_weights=weights is not None and "tokenizer" not in input_options,
        ):
            notify(warning)
    return model


def _adapt_inputs(
    module: torch.nn.Module, example: Example, options: InputOptions, notify: NoteCallback
) -> Example:
    """Make a module take one tensor, and return the example with the module's own tokenizer."""
    from roost.modeling import torch_inputs  # noqa: PLC0415 - needs torch

    classifies_text = example.kind == "text" and (example.classes or options.get("classes"))
    name = torch_inputs.find_pretrained_name(module)
    if name and classifies_text and not options.keys() & {"tokenizer", "vocabulary"}:
        notify(f"using the tokenizer of {name} (override with --tokenizer)")
        example = with_pretrained_tokenizer(example, name)
    if example.tokenizer and not torch_inputs.pass_attention_mask(module, example.tokenizer.pad):
        notify(
            f"texts are padded on the right with token {example.tokenizer.pad}, which the module "
            "must mask; to receive the mask, give `forward` an argument `attention_mask`"
        )
    if example.inputs:
        torch_inputs.unpack_inputs(module, example.inputs)
    return example


def convert_and_compare(
    module: torch.nn.Module,
    example: Example,
    loss: str,
    options: InputOptions,
    notify: NoteCallback,
    *,
    ignore_index: int = IGNORE_INDEX,
    metadata: Mapping[str, str] | None = None,
) -> Model:
    """Convert a module that can run the example, adding `metadata`; see `model_from_torch`."""
    from roost.modeling import torch_comparison, torch_warnings  # noqa: PLC0415 - need torch

    converted = convert_module(module, example.batch, loss, ignore_index=ignore_index)
    if not converted.trained:
        raise UsageError("the module has no parameter to train; set requires_grad on some")
    for warning in torch_warnings.gradient_warnings(module, converted):
        notify(warning)
    model = declare_input(graph_model(converted), example, options, notify)
    torch_comparison.compare_with_guest(
        module, converted, example.batch, loss, ignore_index, example.inputs
    )
    model = replace(model, metadata={**model.metadata, **(metadata or {})})
    notify(_describe_memory(model))
    return model


def _describe_memory(model: Model) -> NoteLike:
    hyperparams = {"batch_size": _DEFAULT_BATCH_SIZE} | with_model_defaults({}, model.metadata)
    batches = f"batches of {hyperparams['batch_size']}"
    advice = "set a smaller batch_size with --set when you train it"
    try:
        memory = estimate_training_memory(model, hyperparams)
    except UsageError as error:
        return Note.warning(f"with {batches}, {error}; {advice}")
    needed = memory.total_mb
    report = f"training with {batches} needs {needed:,} MB of memory on a device, plus its data"
    if tab_bytes := estimate_tab_bytes(memory.model_bytes, memory.working_bytes):
        needed = tab_bytes // 10**6
        report += f"; in a phone's browser, it adds about {needed:,} MB to the tab"
    return (
        f"{report}. That is too much for a phone; {advice}" if needed > _PHONE_MEMORY_MB else report
    )
