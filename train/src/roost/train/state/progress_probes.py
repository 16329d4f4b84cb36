"""Recognition of the objects that advance during training, and of their current position."""

import gc
import io
import operator
import random
import sys
import zlib
from enum import Enum
from types import GeneratorType
from typing import Any

import numpy as np
from roost.train.checkpoints.checkpoint_state import state_of
from roost.train.state.object_search import attributes_of, is_library_file
from roost.train.state.schedules import is_optimizer, is_scheduler

_MAX_NESTING = 4
_MAX_CHOSEN_SEED = 2**32
_BUILT_IN = ("builtins", "itertools")
_GLOBAL_GENERATORS = random.random.__self__, np.random.random.__self__  # type: ignore[attr-defined]


class Kind(Enum):
    """A kind of object with state, as a notice calls it."""

    SCHEDULER = "scheduler"
    GENERATOR = "random generator"
    ACCOUNTANT = "privacy accountant"
    ITERATOR = "iterator"
    OPTIMIZER = "optimizer"
    SCALER = "gradient scaler"


def kind_of(value: Any) -> Kind | None:
    """Return the kind of an object, or None if it has no state of interest."""
    kind = type(value)
    if hasattr(kind, "state_dict"):
        if is_optimizer(value):
            return Kind.OPTIMIZER
        if is_scheduler(value) and "optimizer" in attributes_of(value):
            return Kind.SCHEDULER
        for suffix, named in ("Accountant", Kind.ACCOUNTANT), ("GradScaler", Kind.SCALER):
            if kind.__name__.endswith(suffix):
                return named
    if _is_own_generator(value):
        return Kind.GENERATOR
    return Kind.ITERATOR if _is_data_iterator(value) else None


def position_of(value: Any, kind: Kind) -> str:
    """Return a text that changes when the object advances; for a generator, `SEED:STATE`."""
    if kind is Kind.ITERATOR:
        return repr(_iterator_position(value, _MAX_NESTING))
    if kind is Kind.OPTIMIZER:
        return str(any(v is not None for state in value.state.values() for v in state.values()))
    if kind is Kind.SCALER:
        return str(attributes_of(value).get("_scale") is not None)
    state = state_of(value).get()
    if kind is Kind.GENERATOR:
        if hasattr(state, "numpy"):
            return f"{value.initial_seed()}:{zlib.crc32(state.numpy())}"
        with np.printoptions(threshold=sys.maxsize):
            return f":{zlib.crc32(repr(state).encode())}"
    return repr(state)


def has_chosen_seed(generator: Any) -> bool:
    """Return whether a generator is known to have a seed that the script chose."""
    if hasattr(generator, "initial_seed"):
        return bool(generator.initial_seed() < _MAX_CHOSEN_SEED)
    sequence = getattr(getattr(generator, "bit_generator", None), "seed_seq", None)
    entropy = getattr(sequence, "entropy", None)
    return isinstance(entropy, int) and entropy < _MAX_CHOSEN_SEED


def is_exhausted(iterator: Any) -> bool:
    """Return whether a plain iterator has yielded all of its items, so that none is left out."""
    if type(iterator) is GeneratorType:
        return iterator.gi_frame is None
    if type(iterator) in (enumerate, zip, map):
        return any(is_exhausted(inner) or _has_ended(inner) for inner in _inner(iterator))
    return type(iterator).__module__ == "builtins" and operator.length_hint(iterator, 1) == 0


def find_fixed_order(iterator: Any, depth: int = _MAX_NESTING) -> tuple[int, int] | None:
    """Return the batches read and available, if an iterator stopped within an unshuffled loader."""
    attributes = attributes_of(iterator)
    if (sampler := attributes.get("_index_sampler")) is None:
        held = (value for value in attributes.values() if hasattr(type(value), "__next__"))
        found = (
            find_fixed_order(inner, depth - 1) for inner in (*_inner(iterator), *held) if depth
        )
        return next(filter(None, found), None)
    order = attributes_of(sampler).get("sampler", sampler)
    name, read = type(order).__name__, attributes["_num_yielded"]
    is_fixed = name == "SequentialSampler" or (name == "DistributedSampler" and not order.epoch)
    return (read, len(sampler)) if is_fixed and 0 < read < len(sampler) else None


def _has_ended(loader_iterator: Any) -> bool:
    sampler = attributes_of(loader_iterator).get("_sampler_iter")
    return sampler is not None and is_exhausted(sampler)


def _is_own_generator(value: Any) -> bool:
    """Return whether a value is a random generator that Roost does not seed in each round."""
    kind, torch = type(value), sys.modules.get("torch")
    if torch is not None and kind is torch.Generator:
        return value is not torch.default_generator
    return (
        issubclass(kind, np.random.Generator | np.random.RandomState | random.Random)
        and not issubclass(kind, random.SystemRandom)
        and all(value is not shared for shared in _GLOBAL_GENERATORS)
    )


def _is_data_iterator(value: Any) -> bool:
    kind = type(value)
    if kind is GeneratorType:  # A library's generator may be `fl.rounds`, or a context manager.
        file = value.gi_code.co_filename
        return not value.gi_running and (
            not is_library_file(file) or "data" in file.split("/")[-2:]
        )
    return hasattr(kind, "__next__") and not issubclass(kind, io.IOBase)


def _inner(iterator: Any) -> list[Any]:
    """Return the iterators that a built-in iterator or a Python generator draws from."""
    referents = gc.get_referents(iterator)
    referents += [item for held in referents if type(held) is tuple for item in held[:8]]
    return [held for held in referents if hasattr(type(held), "__next__")]


def _iterator_position(iterator: Any, depth: int) -> list[Any]:
    kind = type(iterator)
    if kind is GeneratorType:
        frame = iterator.gi_frame
        position = [frame.f_lasti, _counters(frame.f_locals)] if frame else []
        inner = _inner(iterator)
    elif kind.__module__ in _BUILT_IN:
        saved = [len(held) for held in gc.get_referents(iterator) if type(held) is list]
        position = [operator.length_hint(iterator), saved, repr(iterator)]
        inner = _inner(iterator)
    else:
        attributes = attributes_of(iterator)
        position = [_counters(attributes)]
        inner = [held for held in attributes.values() if hasattr(type(held), "__next__")]
    return position + [_iterator_position(held, depth - 1) for held in inner if depth]


def _counters(variables: Any) -> list[tuple[str, int]]:
    """Return the value of each integer variable, and the identity of each other one."""
    return [(name, v if type(v) is int else id(v)) for name, v in variables.items()]
