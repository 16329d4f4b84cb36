"""DP-SGD for PyTorch scripts, using per-sample gradients from Opacus.

The script's model and optimizer are hooked rather than wrapped, so tensors keep their names and the
next round can be non-private.
"""

from __future__ import annotations

import importlib
import importlib.util
import itertools
import math
import sys
import zlib
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, NoReturn

from roost.train.datasets.people import People
from roost.train.dp.dp_probe_rows import ProbeRows
from roost.train.dp.dp_probe_steps import ProbeSteps
from roost.train.dp.dp_row_independence import RowIndependenceCheck
from roost.train.dp.per_sample_gradients import ONE_BATCH_MESSAGE, SampleGradients
from roost.train.errors import UsageError
from roost.train.privacy import DpSgdSettings, secure_normal

_LAYERS_WITH_DP_VERSIONS = ("LSTM", "GRU", "RNN", "MultiheadAttention")
_MIN_PROBE_ROWS, _MAX_PROBE_ROWS = 6, 12
_MAX_CHECKS = 3
"""A script may fetch a batch without training on it, which leaves a check unfinished."""
_UNCHECKED = (
    "cannot verify that each row's gradient is independent of the other rows, because the script "
    "skipped or failed on the batches that test this: take one step for every batch of "
    "`fl.private`, whatever its size"
)
UNTRACKED_CHANGE_MESSAGE = (
    "the model was changed outside the steps of `fl.private`, which could leak data without noise; "
    "train only with that optimizer, and do not load a checkpoint in the block"
)


def check_dp_supported(module: Any) -> None:
    """Check that a module can be trained with DP-SGD.

    Raises:
        UsageError: If a layer is unsupported or Opacus is not installed.
    """
    nn = sys.modules["torch"].nn
    for name, layer in module.named_modules():
        kind = type(layer).__name__
        if isinstance(layer, nn.modules.batchnorm._BatchNorm):  # noqa: SLF001 - all kinds have it
            size = layer.num_features
            instead = f"nn.GroupNorm({math.gcd(32, max(1, size // 2))}, {size})"
        elif getattr(layer, "track_running_stats", False):
            instead = f"nn.{kind}(…, track_running_stats=False)"
        elif kind in _LAYERS_WITH_DP_VERSIONS and any(
            param.requires_grad for param in layer.parameters()
        ):
            instead = f"opacus.layers.DP{kind}"
        elif any(p.requires_grad for p in layer.parameters(recurse=False)) and (
            buffers := dict(layer.named_buffers())
        ):
            raise UsageError(
                f"layer {name or kind!r} has both trainable parameters and the buffer "
                f"{next(iter(buffers))!r}, which Opacus does not support: move the parameters into "
                "a submodule without buffers, or store the buffer as a plain tensor attribute"
            )
        else:
            continue
        raise UsageError(
            f"layer {name!r} is a {kind}, which DP-SGD does not support; replace it with "
            f"`{instead}`"
        )
    if importlib.util.find_spec("opacus") is None:
        raise UsageError(f"a private round needs Opacus: {sys.executable} -m pip install opacus")


class DpSgdSteps:
    """The DP-SGD steps of one round.

    Args:
        privacy: The round's privacy parameters.
        rows: The noisy number of people, or of rows if each is a person.
        module: The script's model.
        optimizer: The script's optimizer.
        loss_reduction: Whether the loss is the ``mean`` or the ``sum`` over a batch.
        stepped: Called after each step with the number of completed steps.
        rejected: Called if the script fails a check before its first step.

    Raises:
        UsageError: If the optimizer, the parameter dtypes or ``loss_reduction`` are unsuitable.
    """

    def __init__(
        self,
        privacy: DpSgdSettings,
        rows: int,
        module: Any,
        optimizer: Any,
        loss_reduction: str,
        stepped: Callable[[int], None],
        rejected: Callable[[], None] = lambda: None,
    ) -> None:
        if loss_reduction not in ("mean", "sum"):
            raise UsageError(f'loss_reduction must be "mean" or "sum", got {loss_reduction!r}')
        self.module, self.optimizer, self.done = module, optimizer, 0
        self._torch = sys.modules["torch"]
        self._privacy, self._stepped, self._rejected = privacy, stepped, rejected
        self._divisor = privacy.rate * max(rows, privacy.count_noise)
        opacus = importlib.import_module("opacus")
        self._clipping = opacus.optimizers.DPOptimizer(
            optimizer, noise_multiplier=0, max_grad_norm=privacy.clip, expected_batch_size=1
        )
        self._check_parameters()
        optimizer.state.clear()  # momentum from a non-private round holds un-noised gradients
        for layer in module.modules():
            if getattr(layer, "inplace", False) is True:
                layer.inplace = False  # same result, and the hooks cannot track in-place ops
        self._gradients = SampleGradients(module, loss_reduction, self._fail)
        self._probes = ProbeSteps(module, optimizer, self._gradients, self._fail)
        self._independence: RowIndependenceCheck | None = None
        self._checking: Generator[Any, None, None] | None = None
        self._checks = 0
        self._failure: str | None = None
        self._hooks = (
            optimizer.register_step_pre_hook(self._before_step),
            optimizer.register_step_post_hook(self._after_step),
        )
        self._drawn: Sequence[int] | None = None
        self._last_tensors = self._record()

    def batches(
        self, loader: Any, rows: Sequence[int], people: People | None = None
    ) -> Iterator[Any]:
        """Yield a randomly sampled batch for each remaining DP-SGD step of the round.

        With ``people``, a batch has one row of each sampled person. If no step remains, yield one
        batch that has no effect.
        """
        # Not `yield from`: the check must survive a script that drops this iterator after a batch.
        for probe in self._probe_batches(loader, rows):  # noqa: UP028
            yield probe
        self._checking = None
        remaining = max(1, self._privacy.steps - self.done)
        count = len(rows if people is None else people)
        sampled = (self._privacy.sample_rows(count) for _ in range(remaining))
        draws, loader_draws = itertools.tee(
            sampled if people is None else map(people.draw_samples, sampled)
        )
        # Pad an empty sample with one row, so that the script and its scheduler behave as usual.
        chosen = ([rows[index] for index in drawn or [0]] for drawn in loader_draws)
        for batch, drawn in zip(self._load(loader, chosen, loader.collate_fn), draws, strict=True):
            if any(param.grad_sample is not None for param in self._clipping.params):
                raise UsageError(
                    "a private round takes one step per batch; call `optimizer.step()` after "
                    "each `backward()`, and do not accumulate gradients"
                )
            self._gradients.begin_step(self._clipping.params)
            self._drawn = drawn
            yield batch
        self._drawn = None

    def check_verified(self) -> None:
        """Fail unless the script passed every DP-SGD check, even if it caught the error.

        Raises:
            UsageError: If it did not.
        """
        if self._failure is not None:
            raise UsageError(self._failure)
        if self._independence is None or not self._independence.is_checked:
            error = self._probes.script_error
            raise UsageError(f"{_UNCHECKED}. A test batch raised {error}" if error else _UNCHECKED)

    def check_unchanged(self) -> None:
        """Check that the model has not changed since the last step.

        Raises:
            UsageError: If it has.
        """
        now = self._tensors()
        if len(now) != len(self._last_tensors) or not all(
            map(self._is_same, now, self._last_tensors)
        ):
            raise UsageError(UNTRACKED_CHANGE_MESSAGE)

    def end(self) -> None:
        """Remove the DP-SGD hooks at the end of the round."""
        self._probes.exit_if_forked()
        if self._checking is not None:
            self._checking.close()
        for hook in self._hooks:
            hook.remove()
        self._gradients.remove()

    def _probe_batches(self, loader: Any, rows: Sequence[int]) -> Iterable[Any]:
        """Return the remaining test batches of the check that per-row gradients are independent."""
        batch_size = math.ceil(self._privacy.rate * len(rows))
        if self._independence is None:
            count = min(max(batch_size, _MIN_PROBE_ROWS), _MAX_PROBE_ROWS)
            selected = ProbeRows(partial(self._load, loader), loader.collate_fn, rows, count)
            self._independence = RowIndependenceCheck(
                selected, self._probes, self._gradients, self._fail
            )
        is_open = not self._independence.is_checked and self._checks < _MAX_CHECKS
        if is_open and self._checking is None:
            self._checks += 1
            self._checking = self._independence.check(batch_size)
        return self._checking or ()

    def _load(self, loader: Any, batches: Iterable[Sequence[int]], collate: Any) -> Any:
        return self._torch.utils.data.DataLoader(
            loader.dataset,
            batch_sampler=batches,
            collate_fn=collate,
            num_workers=loader.num_workers,
            pin_memory=loader.pin_memory,
            worker_init_fn=loader.worker_init_fn,
        )

    def _fail(self, message: str) -> NoReturn:
        self._probes.exit_if_forked(message)
        self._failure = self._failure or message
        if self.done == 0:
            self._rejected()
        raise UsageError(message)

    def _before_step(self, _optimizer: Any, args: tuple[Any, ...], named: dict[str, Any]) -> None:
        """Replace the script's gradients with clipped and noised ones."""
        drawn, self._drawn = self._drawn, None
        if self._failure is not None:
            raise UsageError(self._failure)
        if any((*args[1:], *named.values())):
            self._fail("DP-SGD does not support closures; call `backward()`, then `step()`")
        rows = self._probes.rows or (None if drawn is None else len(drawn) or 1)
        if rows is None:
            self._fail(ONE_BATCH_MESSAGE)
        parameters = self._clipping.params
        self._gradients.check_shapes(parameters, rows)
        self._gradients.check_complete(parameters, rows)
        for group in self.optimizer.param_groups:
            for param in group["params"]:
                param.grad = None
        if self._probes.rows:
            self._probes.finish(parameters)
        else:
            self.check_unchanged()
            if drawn is not None and self.done < self._privacy.steps:
                self._clip_and_add_noise(parameters, len(drawn))
                self.done += 1
                self._stepped(self.done)
        self._gradients.clear()

    def _clip_and_add_noise(self, parameters: list[Any], rows: int) -> None:
        for param in parameters:
            if param.grad_sample is None:  # unused in this batch
                param.grad_sample = param.new_zeros((rows, *param.shape))
            # A NaN in the sum would reveal a row's presence despite the noise.
            param.grad_sample = param.grad_sample[:rows].nan_to_num_(0, 0, 0)
        self._clipping.clip_and_accumulate()
        for param in parameters:
            noise = secure_normal(param.numel()).reshape(param.shape)
            summed = (
                param.summed_grad.cpu().numpy() + noise * self._privacy.noise * self._privacy.clip
            )
            param.grad = self._torch.as_tensor(summed / self._divisor).to(param)
            param.summed_grad = None

    def _after_step(self, *_step: Any) -> None:
        if self._checking is None:  # a probe's parameters are temporary
            self._last_tensors = self._record()

    def _check_parameters(self) -> None:
        model_ids = {id(param) for param in self.module.parameters()}
        for param in self._clipping.params:
            if id(param) not in model_ids:
                raise UsageError(
                    "in a private round, the optimizer may train only the model's parameters"
                )
            if param.dtype not in (self._torch.float32, self._torch.float64):
                raise UsageError(f"{param.dtype} is too imprecise for DP-SGD; train in float32")

    def _is_same(self, now: Any, before: Any) -> bool:
        if isinstance(before, tuple):
            return self._checksum(now) == before
        return now.shape == before.shape and bool(
            now.isclose(before.to(now), rtol=0, atol=0, equal_nan=True).all()
        )

    def _tensors(self) -> list[Any]:
        return [tensor.detach() for tensor in (*self.module.parameters(), *self.module.buffers())]

    def _record(self) -> list[Any]:
        """Return a checksum of each tensor, or a copy on an accelerator, where that is faster."""
        return [
            self._checksum(tensor) if tensor.device.type == "cpu" else tensor.clone()
            for tensor in self._tensors()
        ]

    def _checksum(self, tensor: Any) -> tuple[Any, int]:
        content = tensor.cpu().contiguous().reshape(-1).view(self._torch.uint8)
        return tensor.shape, zlib.crc32(content.numpy())


def loader_indices(loader: Any) -> Sequence[int]:
    """Return the indices of the rows that a loader iterates over.

    Raises:
        UsageError: If the loader does not allow sampling rows independently and uniformly.
    """
    data = sys.modules["torch"].utils.data
    if isinstance(loader, data.DataLoader) and loader.batch_size is not None:
        if type(loader.sampler) in (data.SequentialSampler, data.RandomSampler):
            return range(len(loader.dataset))
        if type(loader.sampler) is data.SubsetRandomSampler:
            return sorted({int(index) for index in loader.sampler.indices})
    raise UsageError(
        "a private round samples the rows itself; pass `fl.private` a DataLoader with a batch "
        "size, a dataset that has a length, and no custom sampler"
    )
