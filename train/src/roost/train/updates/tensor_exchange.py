"""Selection, compatibility checks and encoding of the tensors that a device exchanges."""

import hashlib
from collections.abc import Container, Iterable, Mapping, Sequence
from typing import TypeVar

from roost.train.errors import InvalidModelError, ModelMismatchError, NonFiniteError, UsageError
from roost.train.updates.local_tensors import LocalTensors
from roost.train.updates.quantization import stream_deltas
from roost.train.weights.dtypes import is_finite, is_float
from roost.train.weights.tensors import (
    AnyTensors,
    Array,
    Tensor,
    Views,
    are_equal,
    as_tensor,
    as_views,
    map_blocks,
    to_arrays,
)

Value = TypeVar("Value", Array, Tensor)

_SIZE_HINT = (
    "If a size depends on the data, such as a vocabulary size, give all devices the same "
    "predefined list of words or classes. "
)
_MAX_ITEMS_SHOWN = 3
_NON_FINITE_INITIAL = (
    "{name!r} holds NaN or infinity before training; check how the script initializes the model. "
    "If this is intended, as in a mask, pass keep={name!r}"
)
_NON_FINITE_TRAINED = (
    "after training {name!r} holds NaN or infinity, so no update is submitted; lower the learning "
    "rate, or check the data for such values"
)


def deduplicate_tied(
    own: Mapping[str, Value],
    tied: Iterable[tuple[str, ...]],
    kept: LocalTensors,
    base: Container[str],
) -> dict[str, Value]:
    """Return the tensors with each set of tied weights under one name.

    Args:
        own: The script's tensors.
        tied: The names of each tied tensor.
        kept: Determines which tensors stay on the device.
        base: The names in the round's model, which an update must match. It may use any one of a
            tied tensor's names, or several if it was stored that way.

    Raises:
        UsageError: If only some names of a tied tensor stay on the device.
    """
    aliases = set[str]()
    for names in tied:
        local = [name for name in names if kept.has(name)]
        if local and len(local) < len(names):
            sent = next(name for name in names if name not in local)
            raise UsageError(
                f"`keep` matches {local[0]!r} but not {sent!r}, which is tied to it; list both or "
                "neither"
            )
        aliases |= set(names) - set([name for name in names if name in base] or names[:1])
    return {name: array for name, array in own.items() if name not in aliases}


def check_tied(base: AnyTensors, tied: Iterable[tuple[str, ...]], base_name: str) -> None:
    """Check that tensors which are tied in the script are equal in the base model.

    Raises:
        ModelMismatchError: If their values differ.
    """
    for names in tied:
        present = [name for name in names if name in base]
        for other in present[1:]:
            if not are_equal(as_tensor(base[present[0]]), as_tensor(base[other])):
                raise ModelMismatchError(
                    f"{present[0]!r} and {other!r} differ in {base_name}, but are tied in the "
                    "script's model; tie the weights on all devices or on none, and start a new "
                    "model with a different --model name"
                )


def shared_tensors(own: Mapping[str, Value], kept: LocalTensors) -> dict[str, Value]:
    """Return the tensors to average: those that are floating point and not device-local.

    Integer tensors are counters or indices, whose mean is meaningless.

    Raises:
        InvalidModelError: If there are none.
    """
    if not own:
        raise InvalidModelError(
            "the model has no parameters to share. If it creates them on its first call, as a "
            "subclassed Keras model does, call it once before the round: `model(x[:1])`. With "
            "keep_frozen=True, unfreeze the parameters to train"
        )
    shared = {
        name: array for name, array in own.items() if is_float(array.dtype) and not kept.has(name)
    }
    if not shared:
        raise InvalidModelError(
            f"none of the model's {len(own)} tensors can be averaged: all are integers, frozen or "
            "excluded by `keep`"
        )
    return shared


def check_shapes_match(base: AnyTensors, own: AnyTensors, base_name: str) -> None:
    """Check that the round's model and the script's have the same tensor names and shapes.

    Raises:
        ModelMismatchError: If they differ; names the first mismatches.
    """
    sizes = [
        f"{name!r} is {own[name].shape} in the script and {base[name].shape} in the global model"
        for name in own
        if name in base and own[name].shape != base[name].shape
    ]
    problems = list(sizes)
    problems += [f"{name!r} is not in the global model" for name in own if name not in base]
    problems += [
        f"{name!r} is missing from the script's shared tensors" for name in base if name not in own
    ]
    if problems:
        more = len(problems) - _MAX_ITEMS_SHOWN
        text = "; ".join(problems[:_MAX_ITEMS_SHOWN]) + (f"; and {more} more" if more > 0 else "")
        raise ModelMismatchError(
            f"the script's model does not match {base_name}: {text}. {_SIZE_HINT if sizes else ''}"
            "Change the script, or start a new model with a different --model name"
        )


def classes_digest(classes: Sequence[str]) -> str:
    """Return the digest of a class list, which model metadata stores instead of the names."""
    return hashlib.sha256("\n".join(classes).encode()).hexdigest() if classes else ""


def check_classes(made_with: str, classes: Sequence[str], base_name: str) -> None:
    """Check that each model output represents the same class on all devices.

    Args:
        made_with: The class digest of the round's model; empty if it has none.
        classes: The classes of this device's model; empty if unknown.
        base_name: The name of the round's model.

    Raises:
        ModelMismatchError: If the classes differ, even when the shapes match.
    """
    if made_with and classes and classes_digest(classes) != made_with:
        more = ", …" if len(classes) > _MAX_ITEMS_SHOWN else ""
        raise ModelMismatchError(
            f"the classifier has the classes {', '.join(classes[:_MAX_ITEMS_SHOWN])}{more} "
            f"({len(classes)}) on this device, but {base_name} was created with different ones. "
            "`fit` sees only the "
            "local classes: call partial_fit(x, y, classes=[…]) with all classes before the round, "
            "and partial_fit inside it. LogisticRegression has no partial_fit; "
            'use SGDClassifier(loss="log_loss")'
        )


def check_keep_frozen(
    base: AnyTensors, own: AnyTensors, made_with: str, frozen: str, base_name: str, device: str
) -> None:
    """Check that ``keep_frozen`` is used either on all devices or on none.

    Args:
        base: The round's model.
        own: The tensors that this device would send.
        made_with: The fingerprint of the frozen parameters that the round's model was trained
            with; empty if it was made without ``keep_frozen``.
        frozen: The fingerprint of this device's frozen parameters.
        base_name: The name of the round's model.
        device: The name of this device.

    Raises:
        ModelMismatchError: If this device and the round's model disagree on the option.
    """
    more = next((name for name in own if name not in base), None)
    if made_with and not frozen and more is not None:
        raise ModelMismatchError(
            f"{base_name} excludes its frozen parameters, but the script on {device} would send "
            f"them, such as {more!r}; pass keep_frozen=True there too, and freeze the same ones"
        )
    missing = next((name for name in base if name not in own), None)
    if frozen and not made_with and missing is not None:
        raise ModelMismatchError(
            f"{base_name} was created without keep_frozen=True and includes {missing!r}, but the "
            f"script on {device} sets that option; pass it on all devices, and start a new model "
            "with a different --model name"
        )


def check_frozen(base: str, own: str, base_name: str, device: str) -> None:
    """Check that this device has the frozen parameters that the round's model was trained with.

    Args:
        base: The fingerprint recorded in the round's model.
        own: The fingerprint of this device's frozen parameters.
        base_name: The name of the round's model.
        device: The name of this device.

    Raises:
        ModelMismatchError: If the fingerprints differ, or the round's model has none.
    """
    if not own or own == base:
        return
    if not base:
        raise ModelMismatchError(
            f"cannot verify the frozen parameters on {device}: {base_name} has no fingerprint of "
            "them; let the script create the first version of a new model with a different --model "
            "name"
        )
    raise ModelMismatchError(
        f"the frozen parameters on {device} differ from those that {base_name} was trained with; "
        "load the same checkpoint and revision on all devices. If some are randomly initialized, "
        "call `torch.manual_seed(0)` before creating the model. If this device is correct, start a "
        "new model with a different --model name"
    )


def checked_initial_model(tensors: Views) -> dict[str, Tensor]:
    """Return views of an initial model that raise `NonFiniteError` on reading NaN or infinity."""
    return {name: _checked(name, tensor, _NON_FINITE_INITIAL) for name, tensor in tensors.items()}


def checked_update(base: Views, new: Views) -> dict[str, Tensor]:
    """Return views of the trained tensors in the dtypes of the base model.

    Reading a block raises `NonFiniteError` if a value is NaN or infinity, or overflows its dtype.
    """
    return {
        name: _checked(name, tensor.astype(base[name].dtype), _NON_FINITE_TRAINED)
        for name, tensor in new.items()
    }


def _checked(name: str, tensor: Tensor, message: str) -> Tensor:
    def check(block: Array) -> Array:
        if not is_finite(block):
            raise NonFiniteError(message.format(name=name))
        return block

    return map_blocks(check, tensor.dtype, tensor)


def check_initial_model(made: AnyTensors) -> None:
    """Check that an initial model has only finite values.

    Raises:
        NonFiniteError: If it contains NaN or infinity.
    """
    for tensor in checked_initial_model(as_views(made)).values():
        for _ in tensor.blocks():
            pass


def cast_to_base_dtypes(base: AnyTensors, new: AnyTensors) -> dict[str, Array]:
    """Cast the trained tensors to the dtypes of the base model, in memory.

    Raises:
        NonFiniteError: If a value is NaN or infinity, or overflows its dtype.
    """
    return to_arrays(checked_update(as_views(base), as_views(new)))


def quantize_deltas(
    base: AnyTensors, new: AnyTensors, kind: str, measured: Container[str] = ()
) -> tuple[dict[str, Array], dict[str, str]]:
    """Return the result of `stream_deltas` in memory; ``measured`` is its ``non_trainable``."""
    deltas, metadata = stream_deltas(as_views(base), as_views(new), kind, measured)
    return to_arrays(deltas), metadata
