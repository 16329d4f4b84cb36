"""What changes from epoch to epoch, and how each such thing is saved and put back."""

import random
import sys
from collections.abc import Callable, Iterator, MutableMapping, MutableSequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np
from roost.train.errors import Misused

#: The methods of PyTorch's optimizers and schedulers, and those of generators of random numbers.
_METHODS = (("state_dict", "load_state_dict"), ("get_state", "set_state"), ("getstate", "setstate"))


class State(NamedTuple):
    """One thing that changes.

    Attributes:
        get: Returns how it is now, as something that can be pickled.
        put: Makes it so again.
    """

    get: Callable[[], Any]
    put: Callable[[Any], object]


def state_of(thing: Any) -> State:
    """Return the state of something that a script names.

    Raises:
        Misused: it cannot be changed in its place.
    """
    for get, put in _METHODS:
        if hasattr(thing, get) and hasattr(thing, put):
            return State(getattr(thing, get), getattr(thing, put))
    if isinstance(thing, np.random.Generator):
        bits = thing.bit_generator
        return State(lambda: bits.state, partial(setattr, bits, "state"))
    if isinstance(thing, MutableMapping):
        return State(lambda: dict(thing), partial(_refill, thing))
    if isinstance(thing, MutableSequence | np.ndarray):
        return State(lambda: thing[:], partial(thing.__setitem__, slice(None)))
    raise Misused(
        f"epochs cannot put a {type(thing).__name__} back after a kill: name optimizers and "
        "schedulers of PyTorch, generators of random numbers, arrays, and lists or dictionaries "
        "that hold whatever else"
    )


def state_of_estimator(estimator: Any) -> State:
    """Return that of one of scikit-learn, which counts its steps and has its optimizer in it."""
    inside = vars(estimator)
    # `partial_fit` is the round's own there.
    return State(lambda: {k: v for k, v in inside.items() if k != "partial_fit"}, inside.update)


def generators() -> Iterator[tuple[str, State]]:
    """Yield the random numbers that all code of a process shares, by name."""
    yield "python", state_of(random)
    yield "numpy", state_of(np.random)
    if (torch := sys.modules.get("torch")) is not None:
        yield "torch", State(torch.get_rng_state, torch.set_rng_state)
        if torch.cuda.is_initialized():
            yield "cuda", State(torch.cuda.get_rng_state_all, torch.cuda.set_rng_state_all)


def _refill(mapping: MutableMapping[Any, Any], saved: dict[Any, Any]) -> None:
    mapping.clear()
    mapping.update(saved)
