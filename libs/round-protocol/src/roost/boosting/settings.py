"""The hyperparameters of boosting, and their defaults."""

from collections.abc import Mapping
from typing import Any, Final, Self

from pydantic import BaseModel, ConfigDict, Field, ValidationError
from roost.boosting.errors import BoostingError

_OBJECTIVES: Final = {
    **dict.fromkeys(("poisson", "count:poisson"), "poisson"),
    **dict.fromkeys(("tweedie", "reg:tweedie"), "tweedie"),
    **dict.fromkeys(("regression", "reg:squarederror"), "regression"),
}
"""The objectives by their names in LightGBM and XGBoost."""
_DEFAULT_TWEEDIE_POWER: Final = 1.5
_WEIGHTS_AND_OFFSETS: Final = frozenset(
    {"weight", "weights", "weight_column", "sample_weight", "offset", "base_margin", "init_score"}
)


class BoostingSettings(BaseModel):
    """The hyperparameters of a fit.

    Attributes:
        dataset: The name of the devices' table.
        holdout: The held-out fraction of each table; None leaves it to the guest's default.
        seed: The seed that selects each tree's columns.
        trees: The maximum number of trees per output.
        depth: The maximum depth of a tree. Each level takes one sum. None follows the label.
        lr: The learning rate (shrinkage).
        bins: The maximum number of bins per numeric column; None depends on the table's width.
        min_rows: The smallest leaf. Except with squared error, rows are estimated from the sum of
            Hessians, so a leaf can hold a single row. It is not a privacy threshold.
        l2: The L2 penalty on leaf values.
        patience: The number of trees without a lower held-out loss that ends the fit; 0: never.
        auc: Whether evaluations report the AUC; None leaves it to the guest. A fit ignores it.
        objective: `poisson`, `tweedie` or `regression`; None follows the label.
        tweedie_variance_power: The power of the mean in a Tweedie label's variance; None: 1.5.
        exposure: The column that multiplies a Poisson or Tweedie prediction, or None.
        monotone_constraints: By column, whether predictions must rise (1) or fall (-1) with it.
            Empty removes the constraints of the model's last fit.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True, allow_inf_nan=False)

    dataset: str = "train"
    holdout: float | None = Field(default=None, ge=0, le=0.5)
    seed: int = Field(default=0, ge=0, lt=2**63)
    trees: int = Field(default=150, ge=1, le=2000)
    depth: int | None = Field(default=None, ge=1, le=12)
    lr: float = Field(default=0.12, gt=0, le=1)
    bins: int | None = Field(default=None, ge=2, le=1024)
    min_rows: int = Field(default=20, ge=1, le=10**9)
    l2: float = Field(default=5.0, ge=0)
    patience: int = Field(default=20, ge=0, le=10**9)
    auc: bool | int | None = None
    objective: str | None = None
    tweedie_variance_power: float | None = Field(default=None, gt=1, lt=2)
    exposure: str | None = None
    monotone_constraints: dict[str, int] | None = None

    @property
    def variance_power(self) -> float | None:
        """1 for a Poisson loss, the Tweedie loss's power, or None for any other loss."""
        if self.objective == "tweedie":
            return self.tweedie_variance_power or _DEFAULT_TWEEDIE_POWER
        return 1.0 if self.objective == "poisson" else None

    @classmethod
    def from_hyperparams(cls, hyperparams: Mapping[str, Any]) -> Self:
        """Return the settings that a request's hyperparameters specify.

        Raises:
            BoostingError: If a key is unknown or a value is invalid.
        """
        if weights := sorted(_WEIGHTS_AND_OFFSETS & hyperparams.keys()):
            raise BoostingError(
                f"boosted trees have no row weights or offsets ({weights[0]!r}); for counts or "
                "amounts over different periods, set objective=poisson or tweedie, and "
                "exposure=COLUMN"
            )
        if unknown := sorted(set(hyperparams) - set(cls.model_fields)):
            raise BoostingError(
                f"boosted trees have no hyperparameter {', '.join(map(repr, unknown))}; "
                f"choose from {', '.join(sorted(cls.model_fields))}"
            )
        normalized = {
            "objective": _parse_objective(hyperparams.get("objective")),
            "monotone_constraints": _parse_constraints(hyperparams.get("monotone_constraints")),
        }
        try:
            settings = cls.model_validate({**hyperparams, **normalized})
        except ValidationError as error:
            first = error.errors()[0]
            rule = first["msg"].replace("Input should", "must")
            raise BoostingError(
                f"the hyperparameter {first['loc'][0]!r} {rule}, got {first['input']!r}"
            ) from None
        if settings.exposure is not None and settings.variance_power is None:
            raise BoostingError(
                "an exposure needs the hyperparameter `objective`; add --set objective=poisson for "
                "counts, or --set objective=tweedie for amounts"
            )
        if settings.tweedie_variance_power is not None and settings.objective != "tweedie":
            raise BoostingError("tweedie_variance_power needs objective=tweedie")
        return settings


def _parse_objective(value: object) -> str | None:
    if value is None:
        return None
    if (objective := _OBJECTIVES.get(str(value))) is None:
        raise BoostingError(
            f"the hyperparameter 'objective' must be poisson, tweedie or regression, got "
            f"{value!r}; omit it for a label with classes"
        )
    return objective


def _parse_constraints(value: object) -> dict[str, int] | None:
    """Parse an object as XGBoost takes it, or text such as `age:1,income:-1` or `none`."""
    if value is None:
        return None
    if value == "none":
        return {}
    pairs: list[tuple[str, object]] = [*value.items()] if isinstance(value, Mapping) else [("", 0)]
    if isinstance(value, str):
        parts = (part.rpartition(":") for part in value.split(","))
        pairs = [(name.strip(), sign.strip().removeprefix("+")) for name, _, sign in parts]
    if not all(name and str(sign) in ("1", "0", "-1") for name, sign in pairs):
        raise BoostingError(
            "the hyperparameter 'monotone_constraints' must name each column with 1 (rising) or -1 "
            f"(falling), as in age:1,income:-1, or be none, got {value!r}"
        )
    return {name: int(str(sign)) for name, sign in pairs}
