"""Describe which data stays on a device, which leaves it and who can read it.

The page that phones show makes the same statements.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Final

from roost.client.state.entity_summaries import EntitySummary
from roost.client.state.read_model import EntityKind, ReadModel
from roost.client.state.table_queries import is_table_query
from roost.dashboard.core.response_models import DataEgress
from roost.protocol.phone.messages import BridgeCard
from roost.protocol.phone.topics import CARD
from roost.protocol.round.messages import ExperimentState, UpdateType
from roost.protocol.round.model_types.registry import find_model_type
from roost.protocol.round.model_types.survey import may_survey
from roost.protocol.round.privacy import explain_epsilon, format_epsilon
from roost.protocol.task.presence import Presence
from roost.protocol.task.topics import PRESENCE
from roost.wire.ids import DERIVED_SEPARATOR, derive_id
from roost.wire.name_lists import abbreviate_names
from roost.wire.quantities import format_count, format_size

_MAX_NAMES_SHOWN: Final = 5
_DEFAULT_MIN_GROUP_SIZE: Final = 3
_PROGRESS: Final = "Progress reports and error messages"
_TABLE: Final = (
    "When a model is built for a table: its column names, frequent categories, classes and "
    "column sums"
)
_PRIVATE_TABLE: Final = (
    "When this experiment builds a model for a table: its column names, frequent categories "
    "and classes, and {statistics}"
)
_SUMMED_TABLE: Final = _PRIVATE_TABLE.format(statistics="masked column sums")
_ROUNDED_TABLE: Final = _PRIVATE_TABLE.format(statistics="rounded means and standard deviations")
_TELEMETRY: Final = "Dataset names, load and memory, and battery and thermal state if available"
_PARTICIPATION: Final = "The fact that it participated, and when"
_PLAIN_READERS: Final = (
    "Anyone who operates this Roost or can submit work to it can read the data that leaves. "
    "Anyone with access to this dashboard can see progress and download the model."
)
_SECURE_SUM_READERS: Final = (
    "With secure aggregation, values are masked and the server unmasks only their total. The "
    "operator of this Roost can still isolate one device by adding devices of their own or by "
    "repeating a sum without it. Devices that collude can subtract their own values from the "
    "total."
)
_OTHER_DATA_READERS: Final = "The operator can read everything else that leaves."
_NO_HTTPS: Final = "The phone's page does not use HTTPS, so anyone on its network can read it too."
_UPDATE_LEAK_WARNING: Final = "Model updates can leak information about the training data."
_HISTOGRAMS: Final = "Histograms of each column for each tree node, losses and scores"
_SURVEY: Final = (
    "Before a later or scheduled fit: its frequent classes and categories, unmasked, unless the "
    "model is from a dictionary or a sample"
)
_HISTOGRAM_LEAK_WARNING: Final = "Histograms can reveal the values and labels of single rows."
_DP_SCOPE_WARNING: Final = (
    "The guarantee covers a single row, not a person with many rows unless the table was imported "
    "with an id column, and not the reported table statistics. For images, text or a time "
    "series, it covers one image, sequence or window instead, not a row that is in several windows."
)
_UNLESS_RESTRICTED: Final = (
    ", unless the device's owner allows only specific programs (`roost data allow`)"
)
_MODEL_LEAK_WARNING: Final = "The model can still leak information about the data of all devices."


def experiment_egress(site: ReadModel, state: ExperimentState) -> DataEgress | None:
    """Describe the data that leaves each participant, or return None if the request is unknown."""
    order: Mapping[str, Any] | None = state.order
    if order is None:
        return None
    hyperparams = order.get("hyperparams") or {}
    data = str(hyperparams.get("dataset", "train"))
    stays = (f"Every row of the dataset “{data}”",)
    is_noised = "dp_sgd" in hyperparams
    if order.get("update_type") == UpdateType.SUM:
        leaves = [
            _masked_values_text(order.get("sum_of") or _DEFAULT_MIN_GROUP_SIZE),
            _SUMMED_TABLE,
            _PARTICIPATION,
        ]
        readers, caution = f"{_SECURE_SUM_READERS} {_OTHER_DATA_READERS}", _MODEL_LEAK_WARNING
    else:
        last = site.child_ids(
            EntityKind.TASK, derive_id(state.experiment_id, f"{state.rounds_completed:04d}")
        )
        most = _max_output_bytes(site, sorted(last))
        table = _ROUNDED_TABLE if is_noised else _TABLE
        leaves = [
            _updates_text(f" ({format_size(most)} per round)" if most else ""),
            table,
            _PROGRESS,
        ]
        readers, caution = _PLAIN_READERS, _UPDATE_LEAK_WARNING
    if find_model_type(order.get("architecture")).is_fitted:
        caution = _HISTOGRAM_LEAK_WARNING
        if order.get("unmasked_histograms"):
            leaves[:2] = f"{_HISTOGRAMS}, unmasked", _ROUNDED_TABLE
        else:
            leaves[0] += f": {_HISTOGRAMS.lower()}"
        leaves += [_SURVEY] if may_survey(order) else []
    if is_noised:
        leaves[0] += "; all with noise added to obscure individual rows"
    if is_noised and state.privacy is not None:
        caution = f"{explain_epsilon(state.privacy.epsilon)} {_DP_SCOPE_WARNING}"
    names = [*(order.get("participants") or ()), *(order.get("reserve") or ())]
    if order.get("among") is not None:
        number = max(1, state.rounds_completed)
        tasks = site.child_ids(EntityKind.TASK, derive_id(state.experiment_id, f"{number:04d}"))
        names += [task_id.rpartition(DERIVED_SEPARATOR)[2] for task_id in tasks]
    cards = (site.read(PRESENCE, Presence, name) for name in names)
    # Devices announce new datasets with a delay, which a short experiment may not outlast.
    if any(card and data not in card.guarded for card in cards):
        caution = f"{caution} {_open_access_warning([data], _UNLESS_RESTRICTED)}"
    return DataEgress(stays=stays, leaves=tuple(leaves), readers=readers, caution=caution)


def device_egress(site: ReadModel, presence: Presence) -> DataEgress:
    """Describe the data that a device has sent in its known tasks, or else what it would send."""
    sent = [
        task for task in site.tasks_on(presence.proplet_id).descending() if task.summed is not None
    ]
    plain = [task for task in sent if task.is_of_round and not task.summed]
    summed = [task for task in sent if task.summed]
    others = sum(not (e.is_of_round or e.summed or is_table_query(e.id)) for e in sent)
    only_sums = bool(presence.mounts) and set(presence.mounts) <= set(presence.sums_of)
    only_noised = bool(presence.mounts) and set(presence.mounts) <= set(presence.budgets)
    is_plain, is_summed = bool(plain) or not (summed or only_sums), bool(summed) or only_sums
    leaves = [
        *(
            [_updates_text(_sent_so_far_text(site, [e for e in plain if not e.measures]))]
            if is_plain
            else []
        ),
        *([_PROGRESS] if is_plain and not only_noised else []),
        *_budgets(presence),
        *(
            [_masked_values_text(_min_group_size(site, presence, summed)), _PARTICIPATION]
            if is_summed
            else []
        ),
        *([f"Output and logs of {format_count(others, 'other task')}"] if others else []),
        *([] if only_sums else [_TABLE]),
        _TELEMETRY,
    ]
    readers = [_SECURE_SUM_READERS, _OTHER_DATA_READERS] if is_summed else [_PLAIN_READERS]
    if _is_phone(presence) and _bridge_is_unencrypted(site):
        readers.append(_NO_HTTPS)
    return DataEgress(
        stays=tuple(_stays(presence)),
        leaves=tuple(leaves),
        readers=" ".join(readers),
        caution=" ".join(
            [_UPDATE_LEAK_WARNING if is_plain else _MODEL_LEAK_WARNING, *_unguarded(presence)]
        ),
    )


def _updates_text(so_far: str) -> str:
    return f"Model updates: new parameters{so_far}, sample counts and training metrics"


def _masked_values_text(least: int) -> str:
    return f"Masked values for secure aggregation over at least {least:,} devices"


def _sent_so_far_text(site: ReadModel, rounds: Sequence[EntitySummary]) -> str:
    """Describe how many rounds sent unmasked updates, and the largest recent update's size."""
    if not rounds:
        return " (none so far)"
    peak = _max_output_bytes(site, (row.id for row in rounds))
    recent = f", recently {format_size(peak)} each" if peak else ""
    return f" (in {format_count(len(rounds), 'round')}{recent})"


def _max_output_bytes(site: ReadModel, task_ids: Iterable[str]) -> int:
    """Return the largest output size in bytes of the first few given tasks, or 0 if unreported."""
    usages = (site.task(task_id).usage for task_id in islice(task_ids, _MAX_NAMES_SHOWN))
    return max((usage.out_bytes or 0 for usage in usages if usage is not None), default=0)


def _min_group_size(site: ReadModel, presence: Presence, summed: Sequence[EntitySummary]) -> int:
    """Return the minimum number of devices in a device's last secure sum, or else its next one."""
    outputs = (site.task(summed[0].id).outputs or ()) if summed else ()
    minimums = [output.sum.at_least for output in outputs if output.sum is not None]
    return min(minimums or presence.sums_of.values())


def _budgets(presence: Presence) -> Iterator[str]:
    for name, budget in islice(presence.budgets.items(), _MAX_NAMES_SHOWN):
        spent = f"epsilon {format_epsilon(budget.spent)} of {budget.epsilon:g} is spent"
        yield f"From “{name}”, only values with noise added to obscure individual rows: {spent}"


def _stays(presence: Presence) -> Iterator[str]:
    if _is_phone(presence):
        yield "Its drawings and every row of its table"
        yield "Everything else on the phone, which the page cannot access"
    elif presence.mounts:
        yield f"Every row of its data in {_quoted(presence.mounts)}"
    else:
        yield "It has no datasets that Roost knows of"


def _unguarded(presence: Presence) -> Iterator[str]:
    """Yield a warning if a device lets any program read a dataset; only its owner can change it."""
    if names := [mount for mount in presence.mounts if mount not in presence.guarded]:
        yield _open_access_warning(names, "" if _is_phone(presence) else _UNLESS_RESTRICTED)


def _open_access_warning(names: Sequence[str], remedy: str) -> str:
    return f"Any program launched here can read {_quoted(names)} and send it elsewhere{remedy}."


def _quoted(names: Sequence[str]) -> str:
    return abbreviate_names([f"“{name}”" for name in names], _MAX_NAMES_SHOWN)


def _is_phone(presence: Presence) -> bool:
    return presence.labels.get("kind") == "phone"


def _bridge_is_unencrypted(site: ReadModel) -> bool:
    """Return whether phones connect to their bridge without encryption."""
    card = site.read(CARD, BridgeCard)
    return card is not None and (card.url or "").startswith("http:")
