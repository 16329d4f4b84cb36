"""Preservation of a script's untrained model, which a later task may request as version 0."""

from contextlib import suppress
from pathlib import Path

from roost.train.weights.stored_tensors import TensorSpool
from roost.train.weights.tensors import Views

_ALWAYS_SAVED_BYTES = 64 * 2**20


class InitialModel:
    """The untrained parameters of a process that may run several tasks.

    Attributes:
        is_overwritten: Whether a round has replaced them in the script's model.
        saved: A copy of them, or None if there is none.
    """

    def __init__(self) -> None:
        self.is_overwritten = False
        self.saved: Views | None = None

    def save(self, tensors: Views, folder: Path, *, expects_more_tasks: bool) -> None:
        """Copy the parameters to a temporary file before the first round overwrites them.

        A script with a single ``with`` block restarts for every round, so saving a large model
        would cost every round a file that is never read.

        Args:
            tensors: The untrained parameters.
            folder: The folder for the temporary file.
            expects_more_tasks: Whether the script is known to wait for another task afterward.
        """
        size = sum(tensor.nbytes for tensor in tensors.values())
        if expects_more_tasks or size <= _ALWAYS_SAVED_BYTES:
            with suppress(OSError):  # a full disk must not fail a round that does not need this
                spool = TensorSpool(folder)
                self.saved = {name: spool.add(tensor) for name, tensor in tensors.items()}
