"""Access to the variable in which a script holds its model.

Libraries with immutable arrays, such as JAX, return the trained model as a new object:
``params = step(params)``. The round therefore writes its parameters to the script's variable on
entering the block, and reads the trained model from that variable on leaving it.
"""

import ctypes
import sys
from collections.abc import Iterator
from types import FrameType
from typing import Any

_WRITES_THROUGH = (3, 13)
"""The first Python version in which writing to ``f_locals`` changes a function's variables."""


def caller_frame(depth: int) -> FrameType:
    """Return the stack frame that is ``depth`` levels above the calling function."""
    return sys._getframe(depth + 1)  # noqa: SLF001 - as debuggers and loggers do


class ModelVariableBinding:
    """The variables, or attributes of variables, that refer to a script's model.

    Args:
        frame: The script's current stack frame.
        model: The model to look for.

    Attributes:
        model: That model, or the replacement passed to ``rebind``.
    """

    def __init__(self, frame: FrameType, model: object) -> None:
        self._frame = frame
        self.model = model
        self._names = list(_find_references(frame, model))

    @property
    def is_known(self) -> bool:
        """Whether any variable or attribute refers to the model."""
        return bool(self._names)

    def rebind(self, model: object) -> None:
        """Point the script's variables that hold its model at another object."""
        for name, attribute in self._names:
            if attribute is None:
                _assign(self._frame, name, model)
            else:
                # This also works for frozen dataclasses, such as Flax's train state.
                object.__setattr__(_variables(self._frame)[name], attribute, model)
        self.model = model

    def current(self) -> object:
        """Return the model that the script's variable holds now, in case it was reassigned.

        An object of another type is ignored, and the known model is returned.
        """
        variables = _variables(self._frame)
        for name, attribute in self._names:
            value = variables.get(name)
            if attribute is not None:
                value = getattr(value, attribute, None)
            if value is not self.model and type(value) is type(self.model):
                return value
        return self.model


def _variables(frame: FrameType) -> dict[str, Any]:
    return {**frame.f_globals, **frame.f_locals}


def _find_references(frame: FrameType, model: object) -> Iterator[tuple[str, str | None]]:
    """Yield (variable, attribute or None) for each reference to the model in a frame."""
    variables = _variables(frame)
    yield from ((name, None) for name, value in variables.items() if value is model)
    for name, value in variables.items():
        attributes = getattr(value, "__dict__", None)
        if type(attributes) is dict and not isinstance(value, type(sys)):
            yield from ((name, key) for key, held in attributes.items() if held is model)


def _assign(frame: FrameType, name: str, value: object) -> None:
    """Set a variable in a running frame."""
    variables = frame.f_locals
    if name not in variables:
        variables = frame.f_globals
    variables[name] = value
    if variables is not frame.f_globals and sys.version_info < _WRITES_THROUGH:
        ctypes.pythonapi.PyFrame_LocalsToFast(ctypes.py_object(frame), ctypes.c_int(0))
