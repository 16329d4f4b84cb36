"""The wording of the device failures that the coordinator recorded."""

from collections.abc import Iterable
from typing import Final

from roost.client.state.entity_summaries import natural_sort_key
from roost.client.state.read_model import EntityKind, ReadModel
from roost.dashboard.core.response_models import FailureSummary
from roost.protocol.round.messages import ExperimentState
from roost.protocol.round.notices import DeviceFailure
from roost.protocol.round.refusals import NO_SUM, TIMED_OUT, UNREACHABLE_QUORUM
from roost.wire.ids import derive_id
from roost.wire.name_lists import abbreviate_names
from roost.wire.redaction import HIDDEN

_MAX_SHOWN: Final = 3
_DEVICE_REASONS: Final = (None, NO_SUM.name, UNREACHABLE_QUORUM.name, TIMED_OUT.name)
_HEADLINES: Final = {
    "rejected": "The update from {} was rejected",
    "missing": "{} did not respond in time",
}
_CAUSES: Final = {"exit_code": "the program exited with an error", "missing": "no update arrived"}


def summarize_failures(site: ReadModel, failures: Iterable[DeviceFailure]) -> list[FailureSummary]:
    """Describe each failure, and name its task if that is still retained."""
    tasks = site.summaries(EntityKind.TASK)
    return [
        FailureSummary(
            device=failure.device,
            round_id=failure.round_id or None,
            task_id=failure.task_id if failure.task_id in tasks else None,
            headline=_headline(failure.kind, [failure.device]),
            detail=_detail(failure),
        )
        for failure in failures
    ]


def explain_failures(failures: Iterable[DeviceFailure]) -> str:
    """Describe the most common failures in one sentence each; empty if there are none."""
    groups: dict[tuple[str, str], list[str]] = {}
    for failure in failures:
        groups.setdefault((failure.kind, _detail(failure)), []).append(failure.device)
    commonest = sorted(groups.items(), key=lambda group: -len(group[1]))[:_MAX_SHOWN]
    return " ".join(f"{_headline(kind, names)}: {detail}." for (kind, detail), names in commonest)


def round_failures(site: ReadModel, round_id: str) -> list[DeviceFailure]:
    """Return a listed round's failures, unless it failed for another reason, such as a strategy."""
    fields = site.round(round_id).fields
    return list(fields["device_failures"]) if fields.get("reason") in _DEVICE_REASONS else []


def final_failures(site: ReadModel, state: ExperimentState) -> list[DeviceFailure]:
    """Return the failures of the step in which an experiment failed, without earlier ones."""
    last_round = derive_id(state.experiment_id, f"{state.rounds_ended + 1:04d}")
    if last_round in site.summaries(EntityKind.ROUND) and not round_failures(site, last_round):
        return []
    return [item for item in state.device_failures or () if item.round_id in ("", last_round)]


def _headline(kind: str, devices: Iterable[str]) -> str:
    names = abbreviate_names(sorted(devices, key=natural_sort_key), _MAX_SHOWN)
    return _HEADLINES.get(kind, "{} failed").format(names)


def _detail(failure: DeviceFailure) -> str:
    if failure.text and failure.text != HIDDEN:
        text = failure.text.removeprefix("error: ").removesuffix(".")
        # The coordinator described an absent device when the round ended.
        return text.replace(" is ", " was ") if failure.kind == "missing" else text
    return _CAUSES.get(failure.cause, failure.cause.replace("_", " "))
