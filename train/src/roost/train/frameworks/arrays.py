"""Reading and writing the arrays of NumPy, PyTorch, JAX, TensorFlow and similar libraries."""

import sys
from typing import Any

import numpy as np
from roost.train.errors import InvalidModelError
from roost.train.frameworks.torch_tensors import TorchTensor
from roost.train.weights.dtypes import BF16, storage_dtype
from roost.train.weights.tensors import Array, ArrayTensor, DType, Tensor, as_tensor

_NUMERIC_KINDS = "fiub"


def is_array(value: object) -> bool:
    """Return whether a value is a number or an array of any library."""
    return isinstance(value, np.ndarray | np.generic | float | int) or (
        hasattr(value, "shape") and hasattr(value, "dtype") and not isinstance(value, type)
    )


class ArrayViewer:
    """A factory for views of one model's arrays.

    Arrays of JAX, TensorFlow and similar libraries can only be converted whole, which may copy
    them. The views of one factory hold one converted array at a time.
    """

    def __init__(self) -> None:
        self._converted: tuple[Any, Tensor] | None = None

    def view(self, name: str, value: Any) -> Tensor | None:
        """Return a view of a number or an array; None for a JAX random key.

        Raises:
            InvalidModelError: If the value does not hold real numbers.
        """
        tensor: Tensor
        if _is_torch(value):
            tensor = TorchTensor(value)
        elif isinstance(value, np.ndarray | np.generic) or (dtype := _dtype_of(value)) is None:
            try:
                tensor = ArrayTensor(np.asarray(value))
            except TypeError:  # JAX PRNG keys
                return None
        else:
            tensor = _ConvertedTensor(value, storage_dtype(dtype), self)
        if tensor.dtype.kind not in _NUMERIC_KINDS and tensor.dtype != BF16:
            raise InvalidModelError(
                f"cannot average {name!r}, a {type(value).__name__} of {tensor.dtype}: parameters "
                "must be real numbers"
            )
        return tensor

    def convert(self, value: Any) -> Tensor:
        """Convert an array to NumPy, releasing the previous one first."""
        if self._converted is None or self._converted[0] is not value:
            self._converted = None
            # JAX caches the host copy in the array, so convert a temporary one.
            is_remote = _is_jax(value) and any(dev.platform != "cpu" for dev in value.devices())
            self._converted = value, ArrayTensor(np.asarray(value.copy() if is_remote else value))
        return self._converted[1]


class _ConvertedTensor(Tensor):
    """A view of another library's array, which is converted to NumPy when it is read."""

    def __init__(self, value: Any, dtype: DType, viewer: ArrayViewer) -> None:
        super().__init__(dtype, tuple(map(int, value.shape)))
        self._value = value
        self._viewer = viewer

    def read(self, start: int, stop: int) -> Array:
        # A view would keep the whole array alive while the next one is converted.
        return self._viewer.convert(self._value).read(start, stop).copy()


def to_numpy(name: str, value: Any) -> Array | None:
    """Convert a value to a NumPy array, possibly a view; return None for a JAX random key.

    Types that NumPy lacks, such as BF16, become float32.

    Raises:
        InvalidModelError: If the value does not hold real numbers.
    """
    tensor = ArrayViewer().view(name, value)
    return None if tensor is None else tensor.to_array()


def assign_array(there: Any, array: Array | Tensor) -> Any:
    """Copy a NumPy array or a tensor into an array of any library, and return the destination.

    If the destination ``there`` is immutable, return a new array instead.
    """
    source = as_tensor(array)
    if isinstance(there, np.ndarray) and there.flags.writeable:
        ArrayTensor(np.asarray(there)).assign(source)
        return there
    if _is_torch(there):
        TorchTensor(there).assign(source)
        return there
    dtype = _dtype_of(there)
    new = np.empty(source.shape, np.asarray(there).dtype if dtype is None else dtype)
    ArrayTensor(new).assign(source)
    return sys.modules["jax"].device_put(new, there.sharding) if _is_jax(there) else new


def _dtype_of(value: Any) -> DType | None:
    """Return an array's NumPy type without converting it; None if it declares none."""
    try:
        dtype: DType = np.dtype(getattr(value.dtype, "as_numpy_dtype", value.dtype))
    except (AttributeError, TypeError):
        return None
    return dtype


def _is_torch(value: object) -> bool:
    torch = sys.modules.get("torch")
    return torch is not None and isinstance(value, torch.Tensor)


def _is_jax(value: object) -> bool:
    jax = sys.modules.get("jax")
    return jax is not None and isinstance(value, jax.Array)
