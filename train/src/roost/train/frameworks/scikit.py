"""Support for scikit-learn's linear models and MLPs.

Their parameters use the same names and shapes as layers in PyTorch and in the training guest,
``layers.0.weight`` (outputs × inputs) and ``layers.0.bias``, so all three can train one model.
"""

import warnings
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import numpy as np
from roost.train.errors import InvalidModelError, UsageError
from roost.train.frameworks.model import StreamingModel
from roost.train.output.progress_output import warn
from roost.train.weights.tensors import Array, ArrayTensor, Tensor, Views

_ENSEMBLE_HINT = "train one per device and combine them by voting, as in examples/recipes/forest.py"
# Advice for estimators that cannot be averaged, keyed by an attribute that they have once fitted.
_HINTS_BY_ATTRIBUTE = {
    "cluster_centers_": (
        "pass its centres, and initialize each device from them: `model = {'centres': x[:k]}`, and "
        "in the block `KMeans(k, init=model['centres'], n_init=1)` and `model['centres'][...] = "
        "kmeans.cluster_centers_`"
    ),
    "best_estimator_": (
        "run the search locally first, then pass one estimator with the best settings"
    ),
    "estimators_": _ENSEMBLE_HINT,
    "_predictors": _ENSEMBLE_HINT,  # of boosted trees
    "tree_": _ENSEMBLE_HINT,
    "support_vectors_": "use SGDClassifier(loss='hinge') for a linear SVM",
}


def is_estimator(model: object) -> bool:
    """Return whether an object is a scikit-learn estimator, without importing the library."""
    return hasattr(model, "get_params") and hasattr(model, "fit")


def is_unfitted(model: object) -> bool:
    """Return whether an object is an estimator that has no fitted coefficients."""
    return is_estimator(model) and not hasattr(model, "coef_") and not hasattr(model, "coefs_")


def on_first_fit(estimator: Any, join: Callable[[], None]) -> None:
    """Call ``join`` when the script first fits an unfitted estimator.

    The parameter shapes depend on the data, so the estimator is fitted briefly, joins the round,
    and is then fitted as the script requested.
    """
    names = [name for name in ("fit", "partial_fit") if hasattr(estimator, name)]

    def fit(name: str, *data: Any, **more: Any) -> Any:
        for method in names:
            delattr(estimator, method)  # restore the estimator's own method
        original = {"max_iter": estimator.get_params().get("max_iter")}
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # convergence warnings
            if original["max_iter"] is not None:
                estimator.set_params(max_iter=1)
            getattr(estimator, name)(*data, **more)
        if original["max_iter"] is not None:
            estimator.set_params(**original)
        join()
        return getattr(estimator, name)(*data, **more)

    for name in names:
        setattr(estimator, name, partial(fit, name))


def check_warm_start(estimator: Any) -> None:
    """Warn if ``fit`` discards the round's parameters, which makes further rounds useless.

    Raises:
        UsageError: If the solver is the cause, since another solver would work.
    """
    name = type(estimator).__name__
    if getattr(estimator, "solver", "") == "liblinear":
        raise UsageError(
            f"{name}(solver='liblinear') restarts at each fit, so it cannot learn across rounds; "
            "use solver='lbfgs', or 'saga' for an L1 penalty"
        )
    if not hasattr(estimator, "warm_start") and not hasattr(estimator, "partial_fit"):
        warn(
            f"{name} restarts at each fit, so rounds after the first change nothing. SGDClassifier "
            "and SGDRegressor continue from the global model"
        )


def _partial_fit_without_warm_start(estimator: Any, *data: Any, **more: Any) -> Any:
    """Call ``partial_fit`` without ``warm_start``, which rejects batches that lack a class."""
    estimator.warm_start = False
    try:
        return type(estimator).partial_fit(estimator, *data, **more)
    finally:
        estimator.warm_start = True


def restore_partial_fit(estimator: Any) -> None:
    """Restore an estimator's own ``partial_fit``, so that a saved copy loads without Roost."""
    vars(estimator).pop("partial_fit", None)


class ScikitModel(StreamingModel):
    """An estimator with ``coef_`` and ``intercept_``, or ``coefs_`` and ``intercepts_``."""

    def __init__(self, estimator: Any) -> None:
        self._estimator = estimator
        self._is_deep = hasattr(estimator, "coefs_")
        name = type(estimator).__name__
        if hasattr(estimator, "steps"):
            raise InvalidModelError(
                f"this {name} has no parameters that can be averaged, but its last step may; pass "
                "model[-1] to the round, and fit the whole pipeline as before. Each device fits "
                "the other steps, such as scaling, on its own data"
            )
        is_derived = isinstance(getattr(type(estimator), "coef_", None), property)
        if not self._is_deep and (is_derived or not hasattr(estimator, "coef_")):
            hints = (
                hint
                for attribute, hint in _HINTS_BY_ATTRIBUTE.items()
                if hasattr(estimator, attribute)
            )
            default = "only fitted linear models and MLPs are supported"
            raise InvalidModelError(
                f"this {name} has no parameters that can be averaged: {next(hints, default)}"
            )
        if getattr(estimator, "average", False):
            raise InvalidModelError(
                f"{name}(average=True) keeps a second set of parameters; use average=False"
            )
        if hasattr(estimator, "warm_start"):
            # Otherwise `fit` discards the round's parameters and each device starts from scratch.
            estimator.warm_start = True
        if self._is_deep and hasattr(estimator, "partial_fit"):
            estimator.partial_fit = partial(_partial_fit_without_warm_start, estimator)

    def views(self) -> dict[str, Tensor]:
        """Return weights and biases as float32, the type of the training guest."""
        dtype = np.dtype(np.float32)
        return {name: ArrayTensor(array).astype(dtype) for name, array in self._layers()}

    def tensors(self) -> dict[str, Array]:
        """Return copies of the weights and biases as float32."""
        return {name: array.copy() for name, array in super().tensors().items()}

    def assign(self, tensors: Views) -> None:
        """Load the tensors into the estimator."""
        if self._is_deep:
            # In place: the estimator's optimizer refers to these arrays.
            for name, array in self._layers():
                if name in tensors:
                    ArrayTensor(array).assign(tensors[name])
            return
        for attribute, name in (("coef_", "layers.0.weight"), ("intercept_", "layers.0.bias")):
            current = np.asarray(getattr(self._estimator, attribute))
            if name in tensors:
                new = np.empty(current.shape, current.dtype)
                ArrayTensor(new).assign(tensors[name])
                setattr(self._estimator, attribute, new if current.shape else float(new))

    def classes(self) -> list[str]:
        """Return the class labels that a classifier found in its training data."""
        labels = np.asarray(getattr(self._estimator, "classes_", ()))
        # Treat 1, 1.0 and True as one class, however a device's table was parsed.
        return [f"{label:.17g}" if labels.dtype.kind in "biuf" else str(label) for label in labels]

    def _layers(self) -> Iterator[tuple[str, Array]]:
        estimator = self._estimator
        if self._is_deep:
            for i, (weight, bias) in enumerate(
                zip(estimator.coefs_, estimator.intercepts_, strict=True)
            ):
                yield f"layers.{i}.weight", weight.T
                yield f"layers.{i}.bias", bias
            return
        weight = np.atleast_2d(estimator.coef_)
        yield "layers.0.weight", weight
        yield "layers.0.bias", np.broadcast_to(estimator.intercept_, weight.shape[:1])
