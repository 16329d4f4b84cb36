"""The plan: the ordered steps that prepare training, for clients and the coordinator (EXP-068).

`plan_steps` decides which steps run. Whoever prepares a request executes that list in order, and a
dry run prints it.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final, Literal, NamedTuple, Protocol, Self

from roost.protocol.round.initial_model import find_program
from roost.protocol.round.messages import ExperimentStart
from roost.protocol.round.model_types.base import Fields
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.model_types.survey import (
    describe_unreported_categories,
    may_survey,
    select_surveying_images,
)
from roost.protocol.round.notices import Notice, NoticeCode
from roost.protocol.round.preparation import BaseRule
from roost.protocol.round.privacy import dp_sgd_of
from roost.protocol.round.topics import model_name, unquantized_topic
from roost.wire.notes import INFO


class Step(StrEnum):
    """A step that prepares training. `plan_steps` puts the steps in order."""

    AWAIT_APPROVALS = "await_approvals"
    CREATE_MODEL = "create_model"
    COMPARE_MODEL = "compare_model"
    BUILD_MODEL = "build_model"
    SURVEY_TABLES = "survey_tables"
    APPLY_DICTIONARY = "apply_dictionary"
    CHECK_TABLES = "check_tables"
    AWAIT_CONSENT = "await_consent"
    COUNT_ROWS = "count_rows"

    def describe(self, architecture: str | None) -> str:
        """Describe the step as an imperative clause, for a request with this `architecture`."""
        rules = find_model_type(architecture).extension
        gain = "class or category" if rules and rules.gains_categories else "class"
        scale = " or scale" if rules is None or rules.scales_inputs else ""
        return _DESCRIPTIONS[self].format(gain=gain, scale=scale)


_DESCRIPTIONS: Final = {
    Step.AWAIT_APPROVALS: "send the project, and wait until enough owners have approved it",
    Step.CREATE_MODEL: "run the program on one device to create the model",
    Step.COMPARE_MODEL: "if the code or its settings change the tensors, create a new model",
    Step.BUILD_MODEL: "ask the devices for their columns, build the model, and leave out "
    "other tables",
    Step.SURVEY_TABLES: "survey the tables; for a new {gain}{scale}, publish and train an "
    "extended version",
    Step.APPLY_DICTIONARY: "read the devices' dictionary; for a new {gain}, publish and "
    "train an extended version",
    Step.CHECK_TABLES: "leave out the devices whose data does not fit the model",
    Step.AWAIT_CONSENT: "ask the owners for consent, and wait until enough have given it",
    Step.COUNT_ROWS: "count the devices' rows with noise, within epsilon, and calibrate the noise",
}


class Occasion(StrEnum):
    """The moment at which training is prepared. A single round is prepared like a start."""

    START = "start"
    RESUME = "resume"
    SCHEDULED_ROUND = "scheduled_round"


class TableTraits(Protocol):
    """The facts about a table model that decide whether its devices are surveyed."""

    @property
    def classes(self) -> int:
        """The number of its classes; 0 unless it is a classifier that can be extended."""

    @property
    def extensible_inputs(self) -> tuple[str, ...]:
        """The names of the inputs that can get new categories."""

    @property
    def has_scales(self) -> bool:
        """Whether it has a standardized input."""

    @property
    def is_private(self) -> bool:
        """Whether the origin of its columns rules out a survey."""


@dataclass(frozen=True, slots=True)
class PlanRequest:
    """The facts about a request, its model and its devices from which its plan follows.

    Attributes:
        occasion: When the plan runs.
        model: The model's name.
        image: The images that train the model; empty for the default guest.
        may_survey: Whether the request, the model and the owners' terms all allow a survey.
        selects_devices: Whether devices whose tables do not fit are left out.
        is_scheduled: Whether the experiment's rounds run on a schedule.
        needs_calibration: Whether the request has an epsilon for which no noise is chosen yet.
        table: The traits of the base version; None unless it is a table model of the dataset.
        base: How the base version follows from the request; `new` if the model does not exist.
        has_project: Whether a project must be sent to the devices.
        consent: Whether owners must be asked for consent before the other steps, or only after
            the steps that their terms already allow; None if nobody must be asked.
        has_dataset: Whether the user named a dataset, from which a missing model can be built.
        has_dictionary: Whether the devices announce a data dictionary for that dataset.
        rescales: Whether the request takes the present rows' scales, if it may survey them.
    """

    occasion: Occasion
    model: str
    image: str
    may_survey: bool
    selects_devices: bool
    is_scheduled: bool
    needs_calibration: bool
    table: TableTraits | None = None
    base: BaseRule = "exact"
    has_project: bool = False
    consent: Literal["first", "last"] | None = None
    has_dataset: bool = False
    has_dictionary: bool = False
    rescales: bool = False

    @classmethod
    def of(
        cls,
        occasion: Occasion,
        fields: Fields,
        table: TableTraits | None = None,
        *,
        has_owner_terms: bool = False,
        earlier: ExperimentStart | None = None,
        **facts: Any,
    ) -> Self:
        """Read a user's options or a stored request.

        Args:
            occasion: When the plan runs.
            fields: The options, or the fields of the stored request.
            table: The traits of the base version, if it is a table model.
            has_owner_terms: Whether an owner requires secure sums or has set a privacy budget.
            earlier: For a resume, the request as it was before the resume changed its devices.
            **facts: The attributes that the request does not show, such as `has_project`.
        """
        model = str(fields.get("model_uri"))
        is_fit = find_model_type(fields.get("architecture")).is_fitted
        model_allows = table is not None and not table.is_private
        return cls(
            occasion,
            model_name(unquantized_topic(model)) if "/" in model else model,
            str(fields.get("task_wasm_image", "")),
            may_survey(fields, model_allows=model_allows, has_owner_terms=has_owner_terms),
            selects_devices=is_fit or "participants" not in fields,
            is_scheduled=bool(fields.get("cron")),
            needs_calibration=fields.get("epsilon") is not None
            or (earlier is not None and _outgrows_row_count(earlier, fields)),
            table=table,
            **facts,
        )


class Plan(NamedTuple):
    """The steps that precede a round, and the notices about steps that had to be left out."""

    steps: tuple[Step, ...] = ()
    notices: tuple[Notice, ...] = ()


def plan_steps(request: PlanRequest) -> Plan:
    """Return the plan for a start, a resume or one scheduled round."""
    entries = tuple(_list_entries(request))
    return Plan(
        tuple(entry for entry in entries if isinstance(entry, Step)),
        tuple(entry for entry in entries if isinstance(entry, Notice)),
    )


def _list_entries(request: PlanRequest) -> Iterator[Step | Notice]:
    is_start, is_script = request.occasion is Occasion.START, bool(find_program(request.image))
    if request.has_project:
        yield Step.AWAIT_APPROVALS
    if request.consent == "first":
        yield Step.AWAIT_CONSENT
    if request.base == "new":
        yield Step.BUILD_MODEL if request.has_dataset and not is_script else Step.CREATE_MODEL
    elif request.base == "fresh" and request.has_project:
        yield Step.COMPARE_MODEL
    # A resume checks its model once it has selected the round's devices, which is after the count.
    if request.needs_calibration and request.occasion is Occasion.RESUME:
        yield Step.COUNT_ROWS
    # After its start, a schedule plans each round, and any other experiment only a resume.
    later = Occasion.SCHEDULED_ROUND if request.is_scheduled else Occasion.RESUME
    if request.table is not None and (is_start or request.occasion is later):
        yield from _plan_extension(request, request.table)
        if is_start and request.selects_devices:
            yield Step.CHECK_TABLES
    if request.consent == "last":
        yield Step.AWAIT_CONSENT
    if request.needs_calibration and is_start:
        yield Step.COUNT_ROWS


def _plan_extension(request: PlanRequest, table: TableTraits) -> Iterator[Step | Notice]:
    """Yield the step that finds a model's new classes and categories, or why there is none."""
    if not (table.classes or table.extensible_inputs or (request.rescales and request.may_survey)):
        return
    # A client uses its own guest, but the coordinator has only the request's images.
    has_guest = request.occasion is Occasion.START or select_surveying_images(request.image)
    if not request.may_survey:
        if request.has_dictionary and has_guest:
            yield Step.APPLY_DICTIONARY
        elif table.extensible_inputs:
            text = describe_unreported_categories(request.model)
            yield Notice.of(NoticeCode.EXTENSION, text, level=INFO)
    elif has_guest:
        yield Step.SURVEY_TABLES


def _outgrows_row_count(earlier: ExperimentStart, resumed: Fields) -> bool:
    """Return whether a resume adds devices to an experiment whose noise came from a row count.

    Devices could always join an experiment that selects them by label, so naming some adds none.
    """
    dp_sgd = dp_sgd_of(resumed["hyperparams"])
    if dp_sgd is None or dp_sgd.epsilon is None:
        return False
    before, after = earlier.among, resumed["among"]
    if after is None:
        return before is None and not set(resumed["participants"]) <= set(earlier.participants)
    if before is None or before.mount not in (None, after.mount):
        return True
    return not before.labels.items() <= after.labels.items()  # More labels select fewer devices.
