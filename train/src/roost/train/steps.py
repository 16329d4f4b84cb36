"""The steps that a round gives to this device, so that it ends with the others (``--work``)."""

from collections.abc import Container, Iterable, Iterator, Mapping
from typing import TypeVar

from roost.train.errors import Misused
from roost.train.files import Array
from roost.train.printing import warn

Batch = TypeVar("Batch")

METRIC = "steps"


class Steps:
    """How many steps a task wants, and how many the script took.

    Args:
        env: The task's variables.

    Attributes:
        given: How many it wants; 0: the script decides.
        taken: How many of them the script asked for.
    """

    def __init__(self, env: Mapping[str, str]) -> None:
        self.given = int(env.get("STEPS") or 0)
        self.taken = 0
        self._scale = float(env.get("UPDATE_SCALE") or 1)

    def take_all(self) -> int:
        """Return how many there are, for a script that counts them itself."""
        self.taken = self.given
        return self.given

    def batches(self, loader: Iterable[Batch]) -> Iterator[Batch]:
        """Yield a batch for each step that is left, going through the loader again and again."""
        before = -1
        while before < self.taken < self.given:  # a generator has nothing the second time
            before = self.taken
            for batch in loader:
                self.taken += 1
                yield batch
                if self.taken >= self.given:
                    return

    def check_taken(self, *, is_summed: bool) -> None:
        """Say so if the script trained without asking for its steps.

        Raises:
            Misused: it did in a private sum, where nobody else could notice it.
        """
        if not self.given or self.taken:
            return
        problem = (
            f"the round gives this device {self.given} steps (--work), and the script does not ask "
            "for them: take its batches from `fl.batches(loader)`, or their number from "
            "`fl.steps(n)`"
        )
        if is_summed:
            raise Misused(problem)
        warn(problem)

    def scaled(
        self, base: Mapping[str, Array], new: dict[str, Array], fixed: Container[str]
    ) -> dict[str, Array]:
        """Return the new tensors with their changes multiplied as the round wants it.

        Args:
            base: As the round brought them.
            new: After training.
            fixed: Names of those that training does not learn, which stay as they are.
        """
        if not self.taken or self._scale == 1:
            return new
        return {
            name: array
            if name in fixed or array.dtype.kind != "f"
            else (base[name] + self._scale * (array - base[name])).astype(array.dtype)
            for name, array in new.items()
        }
