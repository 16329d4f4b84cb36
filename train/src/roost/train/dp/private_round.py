"""Participation in a differentially private round, where only noised results are submitted."""

from __future__ import annotations

import json
import secrets
import zlib
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

import numpy as np
from roost.train.datasets.people import SUBJECTS_FILES, People
from roost.train.dp.dp_sgd import (
    UNTRACKED_CHANGE_MESSAGE,
    DpSgdSteps,
    check_dp_supported,
    loader_indices,
)
from roost.train.errors import UsageError
from roost.train.frameworks.model import Model
from roost.train.frameworks.model_detection import as_model, is_torch_module
from roost.train.frameworks.pytorch import TorchModel
from roost.train.output.output_suppression import OUTPUT_SUPPRESSOR
from roost.train.output.progress_output import WARNINGS
from roost.train.participation import EvaluateFunction, Participation
from roost.train.privacy import (
    DP_SGD,
    PRIVATE_LOADER_SNIPPET,
    DpSgdSettings,
    not_private_message,
    write_cost,
)
from roost.train.seeds import seed_all
from roost.train.tasks import Task
from roost.train.weights.tensors import Tensor, Views, are_equal

_DROPPED_MESSAGE = (
    "with --epsilon, only learning rate schedules that ignore the data continue from earlier "
    "rounds. These objects in `keep` start afresh in every round: {}"
)


class PrivateParticipation(Participation):
    """A script's work for one task with ``dp_sgd``; takes the same arguments as the base class.

    With ``people``, the person of each sample, it counts and samples people instead of rows.

    Raises:
        UsageError: If the model or options do not support private training.
    """

    def __init__(
        self,
        task: Task,
        model: Model,
        samples: int,
        keep: tuple[str, ...],
        environ: Mapping[str, str],
        non_trainable: tuple[str, ...] = (),
        *,
        people: object = None,
    ) -> None:
        assert task.privacy is not None
        self.privacy: DpSgdSettings = task.privacy
        if not isinstance(model, TorchModel):
            raise UsageError(not_private_message("the model is not a PyTorch module"))
        check_dp_supported(model.module)
        if keep or task.env.get("UPDATE_TYPE", "").startswith("topk"):
            raise UsageError(
                "a private round cannot reuse state from earlier rounds; remove `keep` from the "
                "script and --update-type topk from the request"
            )
        self._people = _group_samples(task, people, samples)
        count = self.privacy.noisy_count(samples if self._people is None else len(self._people))
        super().__init__(task, model, count, keep, environ, non_trainable)
        self._rows = samples
        self._loaded: dict[str, int] = {}
        self._steps: DpSgdSteps | None = None

    def load(self) -> None:
        """Load the round's parameters, then reseed the random generators with a secret seed."""
        super().load()
        self._loaded = {name: _checksum(view) for name, view in self.shared_views().items()}
        # Predictable dropout would tie a row's gradient to its position in the batch.
        seed_all(secrets.token_bytes(32))

    def evaluate_base(self, function: EvaluateFunction) -> None:
        """Skip evaluation, because a script's own metrics have no noise."""

    def submit_evaluation(self) -> Mapping[str, float]:
        """Submit the noisy row count if the request has zero steps, and a count of 0 otherwise."""
        is_counted = self.privacy.steps == 0
        self._evaluation = {"num_samples": self._samples if is_counted else 0}
        write_cost(self._task.outputs, self.privacy if is_counted else None)
        if self._uses_secure_aggregation:
            self._write_total({})
        else:
            content = json.dumps({DP_SGD: True, **self._evaluation})
            (self._task.outputs / "metrics.json").write_text(content, encoding="utf-8")
        return self._evaluation

    def batches(self, given: PrivateLoader) -> Iterator[Any]:
        """Return the batches of the remaining steps, and make those steps private.

        Raises:
            UsageError: If the model, optimizer or number of rows does not match the round's.
        """
        rows = loader_indices(given.loader)
        if len(rows) != self._rows or not rows:
            raise UsageError(
                "in a private round, `samples` must be nonzero and equal the loader's number of "
                "rows"
            )
        if self._people is not None and not isinstance(rows, range):
            raise UsageError(
                "`people` must follow the order of the loader's dataset; select the training "
                "samples with `torch.utils.data.Subset` instead of a sampler"
            )
        if self._steps is None:
            if not is_torch_module(given.model) or not _has_checksums(given.model, self._loaded):
                raise UsageError(
                    f"`{PRIVATE_LOADER_SNIPPET}` needs the round's model with its parameters "
                    "unchanged"
                )
            write_cost(self._task.outputs, self.privacy)
            self._steps = DpSgdSteps(
                self.privacy, self._samples, given.model, given.optimizer, given.loss_reduction,
                self._report_step, partial(write_cost, self._task.outputs, None),
            )  # fmt: skip
        if given.model is not self._steps.module or given.optimizer is not self._steps.optimizer:
            raise UsageError(
                "a private round supports one model and one optimizer; create each only once"
            )
        return self._steps.batches(given.loader, rows, self._people)

    def submit_update(self) -> None:
        """Write the parameters trained with DP-SGD as this device's update for the round.

        Raises:
            UsageError: If any change to the model did not come from private steps.
        """
        if self._steps is None:
            raise UsageError(not_private_message("the script took no batch from `fl.private`"))
        self._steps.check_verified()
        self._steps.check_unchanged()
        if not _has_tensors(self._steps.module, self.shared_views()):
            raise UsageError(UNTRACKED_CHANGE_MESSAGE)
        self.metrics.clear()
        super().submit_update()

    def end(self) -> None:
        """Restore the script's model and optimizer to non-private behavior."""
        if self._steps is not None:
            self._steps.end()

    def _warn_if_unchanged(self, new: Views, same: list[str], fixed: set[str]) -> None:
        """Skip the warnings about unchanged parameters in a differentially private round.

        Nothing is recorded for the next round either.
        """

    def _report_step(self, done: int) -> None:
        event: dict[str, Any] = {"event": "step_finished", "step": done}
        if self.state.dropped:  # Ordinary warnings are suppressed with the script's output.
            event[WARNINGS] = [_DROPPED_MESSAGE.format(", ".join(self.state.dropped))]
        OUTPUT_SUPPRESSOR.report({**event, "steps": self.privacy.steps})


def _group_samples(task: Task, people: object, samples: int) -> People | None:
    """Return the script's samples by person; None if each sample is a person.

    Raises:
        UsageError: If ``people`` is invalid, or absent although the data was imported with an id.
    """
    if people is None:
        mount = str(task.settings.get("dataset", "train"))
        for name in SUBJECTS_FILES:
            if task.data is not None and (task.data / mount / name).exists():
                raise UsageError(
                    f"{mount!r} was imported with --id, so epsilon must hold per person; pass the "
                    f"training samples' entries of {name} as `fl.round(…, people=…)`"
                )
        return None
    groups = People(people)
    if len(groups.of_sample) != samples:
        raise UsageError("`people` must have one id for each of the `samples` training samples")
    return groups


def _has_tensors(module: Any, tensors: Views) -> bool:
    """Return whether a module's tensors equal the given ones exactly."""
    own = as_model(module).views()
    return all(
        name in own and are_equal(own[name], tensor, equal_nan=True)
        for name, tensor in tensors.items()
    )


def _has_checksums(module: Any, checksums: Mapping[str, int]) -> bool:
    """Return whether a module's tensors have the given checksums."""
    own = as_model(module).views()
    return all(name in own and _checksum(own[name]) == known for name, known in checksums.items())


def _checksum(tensor: Tensor) -> int:
    """Return a checksum of a tensor's shape and values that does not depend on its type."""
    checksum = zlib.crc32(repr(tensor.shape).encode())
    for block in tensor.astype(np.dtype(np.float64)).blocks():
        checksum = zlib.crc32(block.data, checksum)
    return checksum


@dataclass(frozen=True, eq=False)
class PrivateLoader:
    """A loader wrapper that yields DP-SGD batches in private rounds and plain ones otherwise.

    Attributes:
        model: The model that is trained on the batches.
        optimizer: The model's optimizer.
        loader: The script's loader.
        loss_reduction: Whether the loss is the ``mean`` or the ``sum`` over a batch.
        present: Returns the current round if it is private, else None.
    """

    model: Any
    optimizer: Any
    loader: Any
    loss_reduction: str
    present: Callable[[], PrivateParticipation | None]

    def __iter__(self) -> Iterator[Any]:
        """Iterate over the batches."""
        private_round = self.present()
        return iter(self.loader) if private_round is None else private_round.batches(self)

    def __len__(self) -> int:
        """Return the number of batches."""
        private_round = self.present()
        return len(self.loader) if private_round is None else max(1, private_round.privacy.steps)

    def __getattr__(self, name: str) -> Any:
        """Delegate other attributes to the loader."""
        return getattr(object.__getattribute__(self, "loader"), name)
