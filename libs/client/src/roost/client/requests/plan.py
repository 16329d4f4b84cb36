"""The plan of an experiment that has not been started."""

import json
from collections.abc import Iterable, Iterator
from typing import Any, Final, Self

from pydantic import BaseModel, ConfigDict, Field
from roost.client.privacy_protection import PrivacyProtection
from roost.protocol.round.messages import MAX_PARTICIPANTS, ExperimentStart
from roost.protocol.round.planning.steps import Step
from roost.protocol.round.timeouts import BASE_TIMEOUT_S
from roost.wire.name_lists import abbreviate_names

_HOUR_S: Final = 3600
_BASES: Final = {
    "named": "as specified",
    "newest": "the newest version",
    "production": "the version in production",
    "first": "the first version",
    "new": "a new model",
    "last": "the experiment's last version",
}
_SHOWN_ELSEWHERE: Final = frozenset(
    {"v", "model_uri", "task_wasm_image", "participants", "among", "rounds"}
    | {"participants_per_round", "k_of_n", "at_least", "sum_of", "epsilon"}
    | {"timeout_s", "timeout_is_default", "deadline_s", "histogram_image", "unmasked_histograms"}
    | {"recipe", "refit"}
)


class ExperimentPlan(BaseModel):
    """The base version, participants, quorum and privacy that an experiment would start with.

    Printing it gives the text of `roost experiment start --dry-run`.
    """

    model_config = ConfigDict(frozen=True)

    model: str = Field(description="topic of the base version")
    base: str = Field(description=f"why that version: {', '.join(_BASES)}")
    image: str = Field(description="code that the participants run")
    rounds: int
    participants: tuple[str, ...] = Field(description="empty if they are selected for each round")
    labels: dict[str, str] | None = Field(
        description="selects the participants before each round; null if they are fixed"
    )
    participants_per_round: int | None = Field(description="null if all are invited")
    k_of_n: int | None = Field(description="updates that close a round; null for all ready devices")
    at_least: int | None = Field(description="ready devices that a round waits for, if any")
    sum_of: int | None = Field(description="fewest devices in secure aggregation; null without it")
    epsilon: float | None = Field(description="privacy budget to calibrate the noise for, if any")
    approvals: dict[str, str] = Field(
        description="each device's state with the project or the consent: unsent, or as in "
        "`waiting.devices`, or ready; empty if no owner is involved"
    )
    steps: tuple[str, ...] = Field(description="steps that would precede round 1")
    notes: tuple[str, ...] = Field(description="notes and warnings about the request")
    request: dict[str, Any] = Field(description="request fields that differ from their defaults")
    step_codes: tuple[Step, ...] = Field(default=(), description="codes of `steps`")
    scheduled_step_codes: tuple[Step, ...] = Field(
        default=(), description="codes of the steps that would precede each scheduled round"
    )

    @classmethod
    def of(
        cls,
        request: ExperimentStart,
        base: str,
        steps: tuple[Step, ...],
        scheduled_steps: tuple[Step, ...],
        notes: Iterable[str],
    ) -> Self:
        """Summarize a completed request without a project, and the steps that prepare it."""
        changed = request.model_dump(exclude={"experiment_id"}, exclude_defaults=True).keys()
        awaits_all_ready = request.k_of_n == MAX_PARTICIPANTS and request.at_least
        return cls(
            model=request.model_uri,
            base=base,
            image=request.task_wasm_image,
            rounds=request.rounds,
            participants=request.participants,
            labels=None if request.among is None else request.among.labels,
            participants_per_round=request.participants_per_round,
            k_of_n=None if awaits_all_ready else request.k_of_n,
            at_least=request.at_least,
            sum_of=PrivacyProtection.of(dict(request)).sum_of,
            epsilon=request.epsilon,
            approvals={},
            steps=tuple(step.describe(request.architecture) for step in steps),
            notes=tuple(notes),
            request=request.model_dump(mode="json", include=set(changed), exclude_none=True),
            step_codes=steps,
            scheduled_step_codes=scheduled_steps,
        )

    def __str__(self) -> str:
        """Format the plan as a heading and one line for each topic."""
        return "\n".join(
            [
                "plan (nothing was started):",
                *(f"  {name:<13} {text}" for name, text in self._rows()),
            ]
        )

    def _rows(self) -> Iterator[tuple[str, str]]:
        yield "model", f"{self.model}, {_BASES[self.base]}"
        yield "code", abbreviate_names(self.image.split(" "), 1)
        yield "rounds", str(self.rounds)
        if (parts := self.request.get("recipe")) is not None:
            yield "training", ", ".join(["the default recipe", *parts]).replace("_", " ")
        yield "participants", self._describe_participants()
        invited = self.participants_per_round or len(self.participants) or MAX_PARTICIPANTS
        quorum = "all that are invited" if (self.k_of_n or invited) >= invited else self.k_of_n
        least = f", or at least {self.at_least} if devices drop out" if self.at_least else ""
        yield "quorum", f"updates from {quorum}{least}"
        yield "round time", self._describe_timeout()
        protection = [f"secure aggregation over at least {self.sum_of} devices"] * bool(self.sum_of)
        if self.epsilon is not None:
            protection.append(f"differential privacy with epsilon {self.epsilon:g}")
        elif "dp_sgd" in self.request.get("hyperparams", {}):
            protection.append("differential privacy with the given dp_sgd")
        exposed = "histograms" if self.request.get("unmasked_histograms") else "update"
        yield "privacy", "; ".join(protection) or f"none: the server sees each device's {exposed}"
        for name, value in self.request.items():
            if name not in _SHOWN_ELSEWHERE:
                yield "option", f"{name} {json.dumps(value, ensure_ascii=False)}"
        yield from (("first", step) for step in self.steps)
        for step in self.scheduled_step_codes:
            yield "each round", step.describe(self.request.get("architecture"))

    def _describe_timeout(self) -> str:
        limit = f"{self.request.get('timeout_s', BASE_TIMEOUT_S):g} s"
        if (deadline_s := self.request.get("deadline_s")) is None:
            return limit
        longest = f"up to {deadline_s / _HOUR_S:.3g} h"
        if self.request.get("timeout_is_default"):
            return f"{longest}, while the participants that it needs are working or offline"
        return f"{limit}, or {longest} while large transfers advance"

    def _describe_participants(self) -> str:
        if self.labels is None:
            devices = abbreviate_names(self.participants)
        else:
            selector = ", ".join(f"{name}={value}" for name, value in self.labels.items())
            devices = f"the devices {f'with {selector} ' * bool(selector)}that are ready each round"
        sample = self.participants_per_round
        return f"{devices}; {sample} sampled per round" if sample else devices
