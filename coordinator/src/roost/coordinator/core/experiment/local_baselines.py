"""Local baselines: after an experiment, each device repeats its own work alone (EXP-053 ff.).

They run last, so they cannot affect the federated model. Each step is an evaluation round on the
initial version, which has no output for a model: a device scores its local model, trains it for one
round and stores it. Step 0 scores the federated model on the devices that have not done so.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from roost.chassis.effects import ClearTimer
from roost.chassis.pending_changes import Kind
from roost.coordinator.core import kinds
from roost.coordinator.core.experiment import phases, result_table
from roost.coordinator.core.experiment.baseline_verdicts import add_verdicts
from roost.coordinator.core.experiment.start_requests import (
    ExperimentChange,
    publish_round_start,
    round_id_of,
    timer_key,
)
from roost.coordinator.core.experiment.state import Baselines, Ended, Experiment, Training
from roost.coordinator.core.external_state import PropletInfo
from roost.coordinator.core.model.scores import EFFECTIVE_SAMPLES, LocalBaselines, LocalSite
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.state_changes import StateChanges
from roost.protocol.round.feature_compatibility import SITE_IMAGE
from roost.protocol.round.messages import Evaluation, EvaluationStart, ExperimentStatus, RoundStatus
from roost.protocol.round.objective import Split, metric_of, sign_of
from roost.protocol.round.planning.evaluation_rounds import (
    EvaluationKind,
    build_request,
    evaluation_round_id,
    runs_program,
)
from roost.protocol.round.result_table import (
    LOCAL_BASELINE,
    MAX_LISTED_DEVICES,
    Effect,
    ScoreRecord,
    SiteComparison,
)
from roost.protocol.round.topics import unquantized_topic
from roost.wire.ids import derive_id

KIND: Final[Kind["RoundWork"]] = Kind("work")
_FEDERATED_ONLY: Final = ("proximal_mu", "scaffold")
"""Corrections for client drift, which would only handicap a device that trains alone."""
_UNSUPPORTED: Final = (
    "its program did not train alone; upgrade Roost on the device and in the program's environment"
)


@dataclass(frozen=True, slots=True)
class RoundWork:
    """Each contributor's steps (0 if none were assigned), own hyperparameters and sample count."""

    devices: Mapping[str, tuple[int, Mapping[str, Any], int]]


def record_work(experiment: Experiment, context: RoundContext) -> Experiment:
    """Store the work that counted in a training round, so that it can be repeated."""
    state, round_ = experiment.results.baselines, context.round
    if state is None or round_.is_evaluation or round_.status is not RoundStatus.COMPLETED:
        return experiment
    sites, work = dict(state.sites), {}
    training = experiment.phase if isinstance(experiment.phase, Training) else Training()
    for device, participant in context.participants():
        if participant.accepted and (device in sites or len(sites) < MAX_LISTED_DEVICES):
            sites.setdefault(device, LocalSite(note=_skip_reason(context.changes, device)))
            overrides = training.own_hyperparams(device)
            work[device] = (
                training.steps.get(device, 0),
                overrides,
                participant.accepted.num_samples,
            )
    context.changes.put(KIND, round_.round_id, RoundWork(work))
    return _with(experiment, replace(state, sites=sites))


def _skip_reason(changes: StateChanges, device: str) -> str | None:
    capabilities = (changes.get(kinds.PROPLET, device) or PropletInfo()).capabilities
    if capabilities.labels.get("kind") == "phone":
        return "phones do not train alone"
    is_child = SITE_IMAGE.partition(":")[2] in capabilities.programs
    return "child sites do not train alone" if is_child else None


def start_when_due(changes: StateChanges, change: ExperimentChange, at: float) -> ExperimentChange:
    """Start the requested baselines once the federated model has been trained and evaluated."""
    experiment, effects = change
    state, best = experiment.results.baselines, experiment.results.best
    if state is None or not isinstance(experiment.phase, Baselines) or experiment.phase.request:
        return change
    topic = best.topic if best else experiment.model_uri
    version = int(topic.rpartition("_v")[2])
    sites = dict(state.sites)
    scores = result_table.read_scores(changes, experiment)
    records = [r for r in scores if (r.version, r.split) == (version, Split.HELD_OUT)]
    # The table has no pooled score of a single device, so the first step must evaluate again.
    for record in () if any(record.pooled for record in records) else records:
        if record.device in sites:
            site = sites[record.device]
            sites[record.device] = replace(site, federated=site.federated or record)
    state = LocalBaselines(sites, topic, version, best.round if best else experiment.rounds_ended)
    after, more = _request_step(changes, experiment, state, at)
    return after, (*effects, *more)


def advance(experiment: Experiment, context: RoundContext) -> ExperimentChange:
    """Record the scores of a finished step, and request the next one."""
    state, sites, records = experiment.results.baselines, {}, []
    assert state is not None
    scores = {
        device: {**p.accepted.evaluation, **p.own_scores}
        for device, p in context.participants()
        if p.accepted
    }
    work = context.changes.get(KIND, round_id_of(experiment, state.step))
    request = EvaluationStart.decode(phases.expect(experiment, Baselines).request.encode())
    for device in request.participants:
        site, score = state.sites[device], scores.get(device)
        samples = work.devices[device][2] if work else None
        if problem := _find_problem(
            state, score, samples, derive_id(context.round.round_id, device)
        ):
            sites[device] = replace(site, note=problem, alone=None)
            continue
        version, number = (None, site.previous) if state.step else (state.version, state.round)
        key = ScoreRecord(version=version, round=number, split=Split.HELD_OUT)
        metrics = {name: value for name, value in (score or {}).items() if name != LOCAL_BASELINE}
        site = replace(site, effective_samples=metrics.pop(EFFECTIVE_SAMPLES, None))
        records.append(result_table.with_score(key, device, metrics))
        sites[device] = _with_score(site, records[-1], state, _objective(experiment))
    experiment = result_table.append(context.changes, experiment, records)
    state = replace(state, sites={**state.sites, **sites}, step=state.step + 1)
    return _request_step(context.changes, experiment, state, context.at)


def _find_problem(
    state: LocalBaselines, score: Evaluation | None, samples: int | None, task_id: str
) -> str | None:
    """Return why a device's reply ends its baseline, or None.

    `score` is None without a reply. `samples` is its count in the repeated round, if there is one.
    """
    if score is None:
        return f"a task failed or timed out; see `roost task show {task_id}`"
    if not score.get("num_samples"):
        return "it has no held-out samples"
    if samples and (now := score.get(LOCAL_BASELINE, samples)) != samples:
        return f"its training data changed from {samples} to {now:.0f} samples"
    # A program that ignores the request scores the initial version in every step.
    return _UNSUPPORTED if state.step and LOCAL_BASELINE not in score else None


def _with_score(
    site: LocalSite, record: ScoreRecord, state: LocalBaselines, objective: str | None
) -> LocalSite:
    if not state.step:
        return replace(site, federated=record)
    if site.previous <= state.round < state.step:
        site = replace(site, alone=record)
    if objective and (value := record.metrics.get(metric_of(objective))) is not None:
        is_best = site.best_alone is None or sign_of(objective) * (value - site.best_alone) > 0
        site = replace(site, best_alone=value if is_best else site.best_alone)
    return replace(site, previous=state.step, rounds=site.rounds + (state.step <= state.round))


def _request_step(
    changes: StateChanges, experiment: Experiment, state: LocalBaselines, at: float
) -> ExperimentChange:
    """Request the first step from `state.step` on that has a device, or finish."""
    end = experiment.rounds_ended + 2 if experiment.status is ExperimentStatus.COMPLETED else 0
    for step in range(state.step, end):
        if request := _build_step(changes, experiment, replace(state, step=step)):
            after = _with(experiment, replace(state, step=step))
            phase = Baselines(after.status, request.encode().decode())
            after = phases.enter(after, phase, request.round_id)
            return after, publish_round_start(after, at)
    return finish(changes, _with(experiment, state))


def _build_step(
    changes: StateChanges, experiment: Experiment, state: LocalBaselines
) -> EvaluationStart | None:
    order = experiment.request
    repeated = round_id_of(experiment, state.step)
    work = (changes.get(KIND, repeated) or RoundWork({})).devices
    is_last = state.step > experiment.rounds_ended
    sites = {
        device: site
        for device, site in state.sites.items()
        if site.note is None and (is_last or device in work or site.federated is None)
    }
    if not sites:
        return None
    own = {}
    for device, site in sites.items() if state.step else ():
        steps, overrides, _ = work.get(device, (0, {}, 0))
        values = {**order.hyperparams, **overrides}
        step = {"previous": site.previous, "round": 0 if is_last else state.step, "steps": steps}
        if runs_program(order) and not is_last:
            step["rounds_left"] = experiment.rounds - state.step + 1
        own[device] = values | {name: 0 for name in _FEDERATED_ONLY if name in values}
        own[device][LOCAL_BASELINE] = step
    kind = EvaluationKind.LOCAL
    model = unquantized_topic(order.model_uri) if state.step else state.topic
    round_id = evaluation_round_id(repeated, kind)
    payload = build_request(order, round_id, model, kind, tuple(sites), quorum=(1, 1))
    local = {"local_hyperparams": own, "branch": "alone"} if own else {}
    return EvaluationStart.decode(payload).model_copy(update=local)


def finish(changes: StateChanges, experiment: Experiment) -> ExperimentChange:
    """Publish each device's comparison, and delete the state of the baselines."""
    state = experiment.results.baselines
    assert state is not None
    for number in range(1, experiment.rounds_ended + 1):
        changes.put(KIND, round_id_of(experiment, number), None)
    objective = _objective(experiment)
    sites = [_compare(name, site, state, objective) for name, site in sorted(state.sites.items())]
    sizes = {name: site.effective_samples for name, site in state.sites.items()}
    sites = add_verdicts(sites, objective, experiment.completed + 1, sizes)
    after = _with(result_table.append(changes, experiment, sites), None)
    after = phases.enter(after, Ended(after.status))
    return after, (ClearTimer(timer_key(after.experiment_id)),)


def _compare(
    device: str, site: LocalSite, state: LocalBaselines, objective: str | None
) -> SiteComparison:
    federated, alone = (record.metrics if record else {} for record in (site.federated, site.alone))
    note, effect = site.note, None
    if site.federated is None or site.alone is None:
        note = note or "the experiment ended before it had trained alone"
    elif site.federated.samples != site.alone.samples:
        note = (
            f"its held-out data changed: the local model was scored on {site.alone.samples} samples"
        )
    elif objective and (name := metric_of(objective)) in federated.keys() & alone.keys():
        gain = sign_of(objective) * (federated[name] - alone[name])
        effect = Effect.BETTER if gain > 0 else Effect.WORSE if gain < 0 else Effect.EQUAL
    return SiteComparison(
        device=device,
        version=state.version,
        rounds=site.rounds,
        samples=site.federated.samples if site.federated else None,
        federated=federated,
        alone=alone,
        best_alone=site.best_alone if site.alone else None,
        effect=effect,
        note=note,
    )


def _objective(experiment: Experiment) -> str | None:
    return experiment.results.best.objective if experiment.results.best else None


def _with(experiment: Experiment, state: LocalBaselines | None) -> Experiment:
    return replace(experiment, results=replace(experiment.results, baselines=state))
