"""Privacy budgets: the cost that a program declares, and a mount's remaining budget."""

import math
from typing import Final, Self

from pydantic import BaseModel, ConfigDict, Field, ValidationError
from roost.protocol.task import accounting
from roost.protocol.task.accounting import ZERO_COST, Renyi
from roost.protocol.task.field_types import ShortText
from roost.wire.json import InvalidJsonError, read_json
from roost.wire.message import DEFER_BUILD, MessagePart, summarize_validation_error

COST_MODE_VARIABLE: Final = "ROOST_COST"
DECLARE_MODE: Final = "ask"
"""Mode in which the program gets no data and declares its maximum privacy cost."""
REPORT_MODE: Final = "tell"
"""Mode in which the program runs on the data and reports its actual privacy cost."""
COST_FILE: Final = "cost"
"""Name of the output file to which the program writes its cost."""
MAX_BYTES: Final = 4096
# Unlike messages, these models reject unknown fields, because one could represent a cost.
_STRICT: Final = ConfigDict(
    frozen=True, strict=True, extra="forbid", allow_inf_nan=False, defer_build=DEFER_BUILD
)


class Gaussian(BaseModel):
    """Repeated applications of the subsampled Gaussian mechanism: noisy sums over random rows."""

    model_config = _STRICT

    noise: float = Field(
        ge=0.01,
        le=1e6,
        description="noise multiplier: the standard deviation divided by the most that one row "
        "can change a sum",
    )
    rate: float = Field(
        gt=0, le=1, description="sampling rate: the probability that a row is included in a sum"
    )
    steps: int = Field(ge=0, le=10**9, description="number of noisy sums")


class Cost(BaseModel):
    """The privacy cost of a task: a bound on what its outputs reveal about any one row."""

    model_config = _STRICT

    gaussian: tuple[Gaussian, ...] = Field(
        max_length=16, description="mechanisms applied; empty if there is no privacy cost"
    )

    @classmethod
    def decode(cls, content: bytes) -> Self:
        """Parse the file in which a program declared its differential privacy cost.

        Raises:
            ValueError: If the content is too large or is not a valid cost.
        """
        if len(content) > MAX_BYTES:
            raise ValueError(f"it is larger than {MAX_BYTES} bytes")
        try:
            cost = cls.model_validate_json(content)
            read_json(content)  # rejects duplicate keys, which pydantic accepts
        except ValidationError as error:
            raise ValueError(summarize_validation_error(error)) from None
        except InvalidJsonError as error:
            raise ValueError(str(error)) from None
        return cost

    def renyi(self) -> Renyi:
        """Return the cost as Renyi divergences, which can be added to other costs."""
        return accounting.compose_costs(
            accounting.gaussian(mechanism.noise, mechanism.rate, mechanism.steps)
            for mechanism in self.gaussian
        )

    def is_within(self, most: Self) -> bool:
        """Return whether this cost is within a limit at every Renyi order, and so for any delta."""
        pairs = zip(self.renyi(), most.renyi(), strict=True)
        return all(cost <= limit * (1 + 1e-9) for cost, limit in pairs)


class Budget(MessagePart):
    """A dataset's privacy budget, and how much of it the tasks that read the dataset have spent."""

    epsilon: float = Field(gt=0, description="maximum epsilon that the device owner allows")
    delta: float = Field(gt=0, le=1)
    spent: float = Field(default=0.0, ge=0, description="total epsilon spent so far")
    renyi: tuple[float, ...] = Field(
        default=ZERO_COST,
        min_length=len(ZERO_COST),
        max_length=len(ZERO_COST),
        description="total Renyi cost at each order of `roost.protocol.task.accounting`; these "
        "costs add up, whereas epsilons do not",
    )
    problem: ShortText | None = Field(
        default=None,
        description="why the amount spent may be higher; no task can read the dataset until "
        "its owner checks it",
    )

    def epsilon_after(self, cost: Renyi) -> float:
        """Return the total epsilon after also spending ``cost``."""
        return accounting.epsilon(accounting.compose_costs((self.renyi, cost)), self.delta)

    def allows(self, cost: Renyi) -> bool:
        """Return whether the privacy budget is not blocked and can still cover ``cost``."""
        return self.problem is None and self.epsilon_after(cost) <= self.epsilon

    def describe(self) -> str:
        """Describe how much of the budget is spent."""
        return f"epsilon {format_epsilon(self.spent)} of {self.epsilon:g} is spent"


def format_epsilon(epsilon: float) -> str:
    """Format an epsilon for display, rounding up so that the stated guarantee holds."""
    return f"{math.ceil(epsilon * 100) / 100:.12g}"
