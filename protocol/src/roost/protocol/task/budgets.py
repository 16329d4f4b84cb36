"""What a program says that it costs, and what is left of a mount's budget."""

import math
from typing import Final, Self

from pydantic import BaseModel, ConfigDict, Field, ValidationError
from roost.protocol.task import accounting
from roost.protocol.task.accounting import NOTHING, Renyi
from roost.protocol.task.fields import ShortText
from roost.wire.json import NotJson, read_json
from roost.wire.message import Part, describe

VARIABLE: Final = "ROOST_COST"
ASK: Final = "ask"
"""The program gets no data, and says what it may cost at most."""
TELL: Final = "tell"
"""The program works, and says what it did cost."""
FILE: Final = "cost"
"""Where among its outputs it says so."""
MAX_BYTES: Final = 4096
# Unlike in a message, nothing is ignored: what is not understood may be a cost.
_WHOLE: Final = ConfigDict(frozen=True, strict=True, extra="forbid", allow_inf_nan=False)


class Gaussian(BaseModel):
    """Sums with Gaussian noise, each over rows that were drawn by chance."""

    model_config = _WHOLE

    noise: float = Field(
        ge=0.01,
        le=1e6,
        description="standard deviation, over the most that one row can change a sum",
    )
    rate: float = Field(gt=0, le=1, description="chance of each row to be in a sum; 1: all are")
    steps: int = Field(ge=0, le=10**9, description="how many such sums")


class Cost(BaseModel):
    """All that the outputs of a task can tell of one row."""

    model_config = _WHOLE

    gaussian: tuple[Gaussian, ...] = Field(max_length=16, description="empty: it costs nothing")

    @classmethod
    def decode(cls, content: bytes) -> Self:
        """Read what a program wrote.

        Raises:
            ValueError: it is no cost; the message says why.
        """
        if len(content) > MAX_BYTES:
            raise ValueError(f"it has more than {MAX_BYTES} bytes")
        try:
            found = cls.model_validate_json(content)
            read_json(content)  # pydantic takes the last of two equal names
        except ValidationError as error:
            raise ValueError(describe(error)) from None
        except NotJson as error:
            raise ValueError(str(error)) from None
        return found

    def renyi(self) -> Renyi:
        """Return it in the form that adds up."""
        return accounting.total(
            accounting.gaussian(each.noise, each.rate, each.steps) for each in self.gaussian
        )

    def is_within(self, most: Self) -> bool:
        """Tell whether it is no more than another, at whichever delta."""
        pairs = zip(self.renyi(), most.renyi(), strict=True)
        return all(mine <= theirs * (1 + 1e-9) for mine, theirs in pairs)


class Budget(Part):
    """How much the tasks that read a mount may cost together, and how much they did."""

    epsilon: float = Field(gt=0, description="the most that its owner allows")
    delta: float = Field(gt=0, le=1)
    spent: float = Field(default=0.0, ge=0, description="epsilon of all tasks so far")
    renyi: tuple[float, ...] = Field(
        default=NOTHING,
        min_length=len(NOTHING),
        max_length=len(NOTHING),
        description="their Renyi cost for each order of `roost.protocol.task.accounting`: costs "
        "add up, epsilons do not",
    )
    problem: ShortText | None = Field(
        default=None, description="why more may be spent: no task reads it until its owner looks"
    )

    def after(self, cost: Renyi) -> float:
        """Return the epsilon of all tasks once this is spent, too."""
        return accounting.epsilon(accounting.total((self.renyi, cost)), self.delta)

    def allows(self, cost: Renyi) -> bool:
        """Tell whether so much is left."""
        return self.problem is None and self.after(cost) <= self.epsilon

    def in_words(self) -> str:
        """Say how much is spent."""
        return f"epsilon {shown(self.spent)} of {self.epsilon:g} is spent"


def shown(epsilon: float) -> str:
    """Return an epsilon for people, rounded up: a smaller one would not hold."""
    return f"{math.ceil(epsilon * 100) / 100:.12g}"
