"""Client selection and per-client hyperparameters by an experiment's strategy (EXP-020 ff.)."""

import json
from collections import Counter
from collections.abc import Mapping
from copy import deepcopy
from dataclasses import replace
from typing import Any, Final

import numpy as np
from roost.chassis.effects import Publish
from roost.coordinator.core import kinds
from roost.coordinator.core.aggregation.strategy_errors import wrap_strategy_errors
from roost.coordinator.core.aggregation.strategy_loader import load, private_attributes
from roost.coordinator.core.errors import StrategyError
from roost.coordinator.core.experiment import conclusion, phases
from roost.coordinator.core.experiment.start_requests import (
    ExperimentChange,
    build_start_payload,
    idle_participants,
    publish_round_start,
)
from roost.coordinator.core.experiment.state import Experiment, Training
from roost.coordinator.core.experiment.unread_settings import WatchedHyperparams, narrow_unread
from roost.coordinator.core.planning import client_sampling
from roost.coordinator.core.planning.candidate_pool import bound_history
from roost.coordinator.core.round.context import RoundContext
from roost.coordinator.core.state_changes import StateChanges
from roost.coordinator.core.strategies import Client, ClientStrategy, RoundPlan
from roost.protocol.round.messages import (
    CLIENT_HYPERPARAMS,
    ExperimentStart,
    RoundStart,
    RoundStatus,
)
from roost.protocol.round.planning.request_validation import COMMON_HYPERPARAMS
from roost.protocol.round.topics import ROUND_START
from roost.wire.refusal import RejectedError, sanitize_text
from roost.wire.requester import attributed_topic

_IGNORED_BY_BINDING: Final = (
    "the manager's binding would ignore per-client hyperparameters; use "
    "the built-in HYPERPARAMS of federated-learning.toml"
)


def record_client_results(experiment: Experiment, context: RoundContext) -> Experiment:
    """Add a finished round's results to the history that the experiment's strategy sees."""
    if experiment.devices.clients is None or context.round.status is not RoundStatus.COMPLETED:
        return experiment
    clients = dict(experiment.devices.clients)
    for name, participant in context.participants():
        if (update := participant.accepted) is None:
            continue
        client = clients.get(name) or Client(name)
        clients[name] = replace(client, evaluation=update.evaluation or client.evaluation)
        if not context.round.is_evaluation:
            clients[name] = replace(
                clients[name],
                rounds=client.rounds + 1,
                last_round=experiment.rounds_ended + 1,
                samples=update.num_samples,
                metrics=update.metrics,
            )
    return replace(experiment, devices=replace(experiment.devices, clients=bound_history(clients)))


def plan_clients(changes: StateChanges, change: ExperimentChange, at: float) -> ExperimentChange:
    """Let the strategy select and configure the clients of a round that is being requested.

    Its decisions are stored in the experiment, so that a resent request is identical.
    """
    experiment, effects = change
    topic = attributed_topic(experiment.requester, ROUND_START.template)
    starts = [e.payload for e in effects if isinstance(e, Publish) and e.topic == topic]
    if experiment.devices.clients is None or not starts:
        return change
    try:
        planned = _plan(experiment, RoundStart.decode(starts[0]).participants)
    except (StrategyError, RejectedError) as error:
        return conclusion.fail(experiment, sanitize_text(str(error)))
    has_overrides = bool(phases.expect(planned, Training).client_hyperparams)
    if has_overrides and changes.get(kinds.UNBOUND, CLIENT_HYPERPARAMS) is not None:
        return conclusion.fail(experiment, _IGNORED_BY_BINDING)
    return planned, publish_round_start(planned, at)


def _plan(experiment: Experiment, sample: tuple[str, ...]) -> Experiment:
    request = experiment.request
    strategy = load(request.strategy, request.strategy_settings)
    if not isinstance(strategy, ClientStrategy):
        raise StrategyError(f"strategy '{strategy.name}' is no longer a ClientStrategy")
    history = experiment.devices.clients or {}

    def clients(names: tuple[str, ...]) -> tuple[Client, ...]:
        """Return copies, so that a strategy cannot change the stored history."""
        return tuple(deepcopy(history[name]) if name in history else Client(name) for name in names)

    draw = client_sampling.sampling_id(
        experiment.current_round or "", experiment.devices.sampling_seed
    )
    training = phases.expect(experiment, Training)
    hyperparams = WatchedHyperparams(deepcopy(request.hyperparams))
    plan = RoundPlan(
        experiment.rounds_ended + 1,
        clients(idle_participants(experiment, request)),
        clients(sample),
        hyperparams,
        np.random.default_rng(int.from_bytes(client_sampling.random_sort_key(draw, "strategy"))),
    )
    with wrap_strategy_errors(strategy):
        before = private_attributes(strategy)
        invited = _select(strategy, plan, _fewest_clients(request, strategy, len(sample)))
        plan = replace(plan, selected=clients(invited))
        overrides = {
            client.id: _to_json(values, request.hyperparams)
            for client in (*plan.selected, *clients(request.reserve or ()))
            if (values := strategy.configure(client, plan))
        }
        if changed := private_attributes(strategy) - before:
            raise ValueError(
                f"a change to self.{min(changed)[0]} would be lost, because each round has a new "
                "instance; use `plan.number` and the history in `plan.clients`"
            )
        # A round that would have waited for Roost's whole sample waits for the whole selection.
        quorum = training.quorum if request.at_least else request.k_of_n
        added = len(invited) - len(sample)
        busy = len(experiment.devices.stragglers)
        quorum = (
            quorum + added if quorum >= len(sample) + busy else min(quorum, len(invited) + busy)
        )
        training = replace(training, invited=invited, quorum=quorum, client_hyperparams=overrides)
        planned = phases.update(experiment, training)
        RoundStart.decode(build_start_payload(planned))  # It may be too large or deep.
    return narrow_unread(planned, hyperparams.unread)


def _fewest_clients(request: ExperimentStart, strategy: ClientStrategy, sample_size: int) -> int:
    """Return the smallest allowed selection. Stragglers or a reserve complete a smaller sample."""
    needed = max(request.at_least or 1, request.min_updates, strategy.fewest_updates)
    return min(needed, sample_size)


def _select(strategy: ClientStrategy, plan: RoundPlan, fewest: int) -> tuple[str, ...]:
    """Return the ids that the strategy selects, in the order of the request."""
    counts = Counter(
        choice.id if isinstance(choice, Client) else str(choice) for choice in strategy.select(plan)
    )
    available = [client.id for client in plan.clients]
    if unknown := counts.keys() - available:
        raise ValueError(f"`select` returned {min(unknown)!r}, which is not in `plan.clients`")
    if repeated := [name for name, count in counts.items() if count > 1]:
        raise ValueError(f"`select` returned {repeated[0]!r} twice; sample without replacement")
    if len(counts) < fewest:
        raise ValueError(f"`select` returned {len(counts)} clients, but a round needs {fewest}")
    return tuple(name for name in available if name in counts)


def _to_json(values: Mapping[str, Any], common: Mapping[str, Any]) -> dict[str, Any]:
    """Validate a client's hyperparameters, and convert NumPy values."""
    merged = {**common, **values}
    if changed := [name for name in COMMON_HYPERPARAMS if merged.get(name) != common.get(name)]:
        raise ValueError(f"`configure` cannot change {changed[0]!r}, which all clients share")
    return dict(json.loads(json.dumps(dict(values), allow_nan=False, default=_from_numpy)))


def _from_numpy(value: object) -> object:
    if not isinstance(value, np.ndarray | np.generic):
        raise TypeError(f"`configure` returned a {type(value).__name__}, which is not a JSON value")
    return value.tolist()
