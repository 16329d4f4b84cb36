"""A resumed experiment's devices, and reasons to refuse it, for clients and the coordinator."""

from collections.abc import Collection, Container, Iterable, Sequence
from typing import Any, Final

from roost.protocol.round.messages import (
    MAX_PARTICIPANTS,
    ExperimentResume,
    ExperimentStart,
    UpdateType,
)
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.planning.quorum import choose_quorum, find_required_sum_size, has_quorum
from roost.protocol.task.projects import project_digest
from roost.protocol.task.runtimes import can_run_image
from roost.protocol.task.secure_sum.sums import MIN_SUM_DEVICES
from roost.wire.name_lists import abbreviate_names

NEVER_STARTED: Final = "it ended before its first round; use `roost experiment start` again"
_MAX_NAMES_IN_COMMAND: Final = 20


def find_total_error(request: ExperimentStart, completed: int, total: int) -> str | None:
    """Return why an experiment with `completed` rounds cannot resume to reach `total`, or None."""
    problem = find_model_type(request.architecture).find_resume_error(request, completed, total)
    if problem or completed < total:
        return problem
    return (
        f"it has already completed {completed} round{'s' * (completed != 1)}; extend it with a "
        f"larger total, such as --rounds {completed + total}"
    )


def describe_busy_model(experiment_id: str, model: str) -> str:
    """Return why no experiment can resume a model that the given experiment is training."""
    return (
        f"experiment {experiment_id} is training {model}; wait for it to finish, or run "
        f"`roost experiment stop {experiment_id}`"
    )


def describe_missing_version(topic: str) -> str:
    """Return why an experiment cannot resume from a version that was deleted."""
    return (
        f"its last version, {topic}, is no longer stored; start a new experiment from a version in "
        "`roost model list`"
    )


def apply_resume(request: ExperimentStart, options: ExperimentResume) -> ExperimentStart:
    """Return a request with the participant and quorum settings of a resume (EXP-086).

    A quorum of all participants stays that. Any other count that the resume omits is lowered to
    what its devices can reach. The size of a secure sum is never lowered.
    """
    given = options.selection
    if not given:
        return request
    after = request.model_copy(update=_choose_devices(request, options) | given)
    devices = len(after.participants) if after.among is None else MAX_PARTICIPANTS
    available = devices + len(after.reserve or ())
    sample = options.participants_per_round or _at_most(request.participants_per_round, devices)
    k_of_n = options.k_of_n
    if k_of_n is None and not _needs_all(request):
        k_of_n = min(request.k_of_n, sample or available)
    # With a readiness rule, the number of devices is known only when a round starts.
    quorum = choose_quorum(MAX_PARTICIPANTS if after.at_least else devices, sample, k_of_n)
    at_least = options.at_least or _at_most(request.at_least, options.k_of_n or available)
    min_updates = min(request.min_updates, quorum.k_of_n, at_least or quorum.k_of_n)
    counts = {"at_least": at_least, "min_updates": options.min_updates or min_updates}
    standby = {} if after.reserve else {"reserve": None, "reserve_after_s": None}
    return after.model_copy(update={**quorum._asdict(), **counts, **standby})


def _choose_devices(request: ExperimentStart, options: ExperimentResume) -> dict[str, Any]:
    """Return the settings that a new list of participants, or a new selector, replaces."""
    if options.participants is None:
        return {} if options.among is None else {"participants": ()}
    reserve = tuple(name for name in request.reserve or () if name not in options.participants)
    return {"among": None, "reserve": reserve}


def _needs_all(request: ExperimentStart) -> bool:
    """Return whether a request's rounds wait for every device that they invite."""
    invited = request.participants_per_round or len(request.participants)
    return request.k_of_n in (invited, MAX_PARTICIPANTS)


def _at_most(count: int | None, limit: int) -> int | None:
    return count and min(count, limit)


def apply_sum_policies(request: ExperimentStart, minimums: Iterable[int]) -> ExperimentStart:
    """Return a request with secure sums as large as the `minimums` that owners require."""
    size = find_required_sum_size(
        minimums, request.sum_of, request.update_type, allows_stale=bool(request.max_staleness)
    )
    summed = {"update_type": UpdateType.SUM, "sum_of": size}
    return request if size is None else request.model_copy(update=summed)


def find_needed_devices(request: ExperimentStart, removed: Container[str]) -> list[str]:
    """Return the removed devices that a request names, if it cannot continue without them."""
    lost = [name for name in (*request.participants, *(request.reserve or ())) if name in removed]
    unsampled = request.model_copy(update={"participants_per_round": None})  # Samples skip them.
    has_participants = any(name not in removed for name in request.participants)
    can_continue = request.among is not None or (
        has_participants and has_quorum(unsampled, set(lost))
    )
    return [] if can_continue else lost


def restrict_to_fit(request: ExperimentStart, invited: Sequence[str]) -> ExperimentStart:
    """Return a request that needs all the `invited` devices of its running round, if that is a fit.

    `at_least` only decides when a fit starts, because all its sums need the same devices. A
    schedule is exempt, because its next fit selects devices again.
    """
    if not (invited and find_model_type(request.architecture).is_fitted) or request.cron:
        return request
    listed = {"participants": tuple(invited), "k_of_n": len(invited)}
    return request.model_copy(update={**listed, "among": None, "at_least": None})


def describe_needed_devices(needed: Sequence[str], advice: str) -> str:
    """Return why an experiment cannot continue without some removed devices, with the advice."""
    devices = f"device{'s' * (len(needed) > 1)} {abbreviate_names(needed)}"
    return f"it needs the removed {devices}; {advice}"


def list_named_devices(options: ExperimentResume) -> tuple[str, ...]:
    """Return the participants and reserve devices that a resume names."""
    return (*(options.participants or ()), *(options.reserve or ()))


def find_unknown_device_error(options: ExperimentResume, known: Container[str]) -> str | None:
    """Return which devices of a resume are not among the `known` ones, or None."""
    if unknown := [name for name in list_named_devices(options) if name not in known]:
        return f"unknown devices: {abbreviate_names(unknown)}; run `roost device list` to see all"
    return None


def list_added_devices(
    earlier: ExperimentStart, options: ExperimentResume, replaced: Iterable[str]
) -> list[str]:
    """Return the devices that are new to an experiment: named ones, and the `replaced` ones."""
    return sorted({*list_named_devices(options)} - {*earlier.participants} | {*replaced})


def find_missing_code_error(
    request: ExperimentStart, name: str, runtimes: Collection[str], programs: Collection[str]
) -> str | None:
    """Return why an added device with these runtimes and programs lacks the code, or None."""
    digest = project_digest(request.task_wasm_image)
    if digest is not None and digest not in programs:
        return (
            f"{name} lacks the experiment's project; to send it, repeat the request with its "
            f"folder, as in `roost experiment resume {request.experiment_id} FOLDER`"
        )
    images = request.task_wasm_image.split(" ")
    can_run = any(can_run_image(image, runtimes, programs) for image in images)
    return None if can_run else describe_unable_device(name, "cannot run the program")


def describe_unable_device(name: str, reason: str) -> str:
    """Return why a resume cannot add a device on which the task would fail for `reason`."""
    return f"{name} cannot take part: {reason}; ask its owner, or leave it out"


def advise_resume(request: ExperimentStart, removed: Container[str]) -> str:
    """Return the advice, with its command, for an experiment that needs removed devices."""
    left = [name for name in request.participants if name not in removed]
    is_summed = request.update_type is UpdateType.SUM
    fewest = (request.sum_of or MIN_SUM_DEVICES) if is_summed else 1
    command = f"roost experiment resume {request.experiment_id}"
    if len(left) < fewest:
        names = ",".join([*left, *["NEW"] * (fewest - len(left))])
        cause = f"its secure sums need {fewest} devices, so " if is_summed else ""
        return f"{cause}replace NEW with another device in `{command} --on {names}`"
    is_short = len(left) <= _MAX_NAMES_IN_COMMAND
    option = f"--on {','.join(left)}" if is_short else f"-k {len(left)}"
    return f"continue with `{command} {option}`"
