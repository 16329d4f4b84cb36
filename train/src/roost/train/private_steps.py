"""Private steps of a PyTorch script (DP-SGD), with the gradients of single rows from Opacus.

The script's model and optimizer get hooks and stay the objects that they were, so the tensors keep
their names, and the next round may be a plain one.
"""

from __future__ import annotations

import importlib
import importlib.util
import itertools
import math
import sys
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from roost.train.errors import Misused
from roost.train.privacy import LINE, Privacy, normal

_BY_OPACUS = ("LSTM", "GRU", "RNN", "MultiheadAttention")
OTHERWISE = (
    "the model was changed by something else than the steps of `fl.private`, which would tell of "
    "the data without noise: train with that optimizer alone, and load no checkpoint in the block"
)


def check_possible(module: Any) -> None:
    """Make sure that a module can be trained privately.

    Raises:
        Misused: a layer cannot, or Opacus is not there.
    """
    nn = sys.modules["torch"].nn
    for name, part in module.named_modules():
        kind = type(part).__name__
        if isinstance(part, nn.modules.batchnorm._BatchNorm):  # noqa: SLF001 - all kinds have it
            size = part.num_features
            instead = f"nn.GroupNorm({math.gcd(32, max(1, size // 2))}, {size})"
        elif getattr(part, "track_running_stats", False):
            instead = f"nn.{kind}(…, track_running_stats=False)"
        elif kind in _BY_OPACUS and any(each.requires_grad for each in part.parameters()):
            instead = f"opacus.layers.DP{kind}"
        else:
            continue
        raise Misused(
            f"layer {name!r} is a {kind}, which cannot be trained privately: replace it by "
            f"`{instead}`"
        )
    if importlib.util.find_spec("opacus") is None:
        raise Misused(f"a private round needs Opacus: {sys.executable} -m pip install opacus")


class Steps:
    """The private steps of one round.

    Args:
        privacy: What the round asks for.
        rows: How many there are, with noise.
        module: The script's model.
        optimizer: The script's.
        loss_reduction: Whether its loss is the ``mean`` or the ``sum`` over a batch.
        stepped: Hears how many steps are done.

    Raises:
        Misused: the optimizer is not for this model.
    """

    def __init__(
        self,
        privacy: Privacy,
        rows: int,
        module: Any,
        optimizer: Any,
        loss_reduction: str,
        stepped: Callable[[int], None],
    ) -> None:
        self.module, self.optimizer, self.done = module, optimizer, 0
        self._torch = sys.modules["torch"]
        self._privacy, self._stepped = privacy, stepped
        self._divisor = privacy.rate * max(rows, privacy.count_noise)
        opacus = importlib.import_module("opacus")
        self._clipping = opacus.optimizers.DPOptimizer(
            optimizer, noise_multiplier=0, max_grad_norm=privacy.clip, expected_batch_size=1
        )
        self._check_parameters()
        optimizer.state.clear()  # the momentum of a plain round is made of gradients without noise
        for part in module.modules():
            if getattr(part, "inplace", False) is True:
                part.inplace = False  # the same numbers, and hooks cannot follow the other way
        self._by_row = opacus.GradSampleModule(module, loss_reduction=loss_reduction)
        self._hooks = (
            optimizer.register_step_pre_hook(self._before),
            optimizer.register_step_post_hook(self._after),
        )
        self._drawn: Sequence[int] | None = None
        self._known = self._copy()

    def batches(self, loader: Any, rows: Sequence[int]) -> Iterator[Any]:
        """Yield a batch for each step that is left; after the last, one that changes nothing."""
        left = max(1, self._privacy.steps - self.done)
        ours, theirs = itertools.tee(self._privacy.draw(len(rows)) for _ in range(left))
        # A row stands in for none: the script, and its schedule, go the same way in each case.
        chosen = ([rows[each] for each in drawn or [0]] for drawn in theirs)
        made = self._torch.utils.data.DataLoader(
            loader.dataset,
            batch_sampler=chosen,
            collate_fn=loader.collate_fn,
            num_workers=loader.num_workers,
            pin_memory=loader.pin_memory,
            worker_init_fn=loader.worker_init_fn,
        )
        for batch, drawn in zip(made, ours, strict=True):
            if any(each.grad_sample is not None for each in self._clipping.params):
                raise Misused(
                    "a private round takes one step for each batch: call `optimizer.step()` after "
                    "each `backward()`, and gather no gradients"
                )
            self._drawn = drawn
            yield batch
        self._drawn = None

    def check_unchanged(self) -> None:
        """Make sure that the model is as the last step left it.

        Raises:
            Misused: it is not.
        """
        now = self._tensors()
        if len(now) != len(self._known) or not all(map(self._is_same, now, self._known)):
            raise Misused(OTHERWISE)

    def end(self) -> None:
        """Take the hooks away."""
        for hook in self._hooks:
            hook.remove()
        self._by_row.to_standard_module()

    def _before(self, _optimizer: Any, args: tuple[Any, ...], named: dict[str, Any]) -> None:
        """Put gradients with noise in the place of the script's."""
        drawn, self._drawn = self._drawn, None
        if any((*args[1:], *named.values())):
            raise Misused("a private step takes no closure: call `backward()`, then `step()`")
        parameters = self._clipping.params
        found = [each.grad_sample for each in parameters if each.grad_sample is not None]
        if drawn is None or not all(self._is_by_row(each, len(drawn) or 1) for each in found):
            raise Misused(
                "a private step is one `backward()` of one batch, its rows in the first dimension, "
                f"from the loader that `{LINE}` returns"
            )
        self.check_unchanged()
        for group in self.optimizer.param_groups:
            for each in group["params"]:
                each.grad = None
        if self.done < self._privacy.steps:
            self._add_up(parameters, len(drawn))
            self.done += 1
            self._stepped(self.done)
        self._by_row.set_grad_sample_to_none()

    def _add_up(self, parameters: list[Any], rows: int) -> None:
        for each in parameters:
            if each.grad_sample is None:  # a part that this batch did not use
                each.grad_sample = each.new_zeros((rows, *each.shape))
            # NaN in the sum would tell that a row is there, whatever the noise.
            each.grad_sample = each.grad_sample[:rows].nan_to_num_(0, 0, 0)
        self._clipping.clip_and_accumulate()
        for each in parameters:
            noise = normal(each.numel()).reshape(each.shape)
            summed = (
                each.summed_grad.cpu().numpy() + noise * self._privacy.noise * self._privacy.clip
            )
            each.grad = self._torch.as_tensor(summed / self._divisor).to(each)
            each.summed_grad = None

    def _after(self, *_step: Any) -> None:
        self._known = self._copy()

    def _check_parameters(self) -> None:
        own = {id(each) for each in self.module.parameters()}
        for each in self._clipping.params:
            if id(each) not in own:
                raise Misused("the optimizer of a private round may train nothing but its model")
            if each.dtype not in (self._torch.float32, self._torch.float64):
                raise Misused(f"{each.dtype} rounds too much for a private step: train in float32")

    def _is_by_row(self, gradients: Any, rows: int) -> bool:
        return isinstance(gradients, self._torch.Tensor) and len(gradients) == rows

    def _is_same(self, now: Any, before: Any) -> bool:
        return now.shape == before.shape and bool(
            now.isclose(before.to(now), rtol=0, atol=0, equal_nan=True).all()
        )

    def _tensors(self) -> list[Any]:
        return [each.detach() for each in (*self.module.parameters(), *self.module.buffers())]

    def _copy(self) -> list[Any]:
        return [each.clone() for each in self._tensors()]


def rows_of(loader: Any) -> Sequence[int]:
    """Return the numbers of the rows that a loader goes through.

    Raises:
        Misused: they cannot be drawn one by one, each with the same chance.
    """
    data = sys.modules["torch"].utils.data
    if isinstance(loader, data.DataLoader) and loader.batch_size is not None:
        if type(loader.sampler) in (data.SequentialSampler, data.RandomSampler):
            return range(len(loader.dataset))
        if type(loader.sampler) is data.SubsetRandomSampler:
            return sorted({int(each) for each in loader.sampler.indices})
    raise Misused(
        "a private round draws the rows itself: give `fl.private` a DataLoader with a batch size, "
        "over a data set that has a length, and without a sampler of its own"
    )
