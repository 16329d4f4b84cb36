"""The topics of the round protocol. Its topic strings are defined only here."""

from typing import Final

from roost.protocol.round.consent_requests import ConsentStart
from roost.protocol.round.fit_sums import FitSumStart
from roost.protocol.round.messages import (
    MODEL_NAME_PATTERN,
    Adopt,
    CoordinatorState,
    EvaluationStart,
    ExperimentCurve,
    ExperimentResume,
    ExperimentStart,
    ExperimentState,
    ExperimentStop,
    ModelIndex,
    Rollback,
    RoundComplete,
    RoundStart,
    RoundState,
    Speeds,
)
from roost.protocol.round.redaction import redact_experiment, redact_round, reduce_to_verdicts
from roost.protocol.round.result_table import ExperimentResults
from roost.wire.problems import ProblemList, redact_problem_list
from roost.wire.topic import OBSERVER, Topic

OPERATOR, COORDINATOR, MANAGER, PROPLET = "operator", "coordinator", "manager", "proplet"
MODEL_SERVER, SUM_SERVER = "model-server", "sum-server"
ANYONE: Final = "anyone"

ROUND_START: Final = Topic(
    "fl/rounds/start",
    RoundStart,
    (OPERATOR, COORDINATOR),
    (MANAGER, COORDINATOR, MODEL_SERVER),
    about="Run a round.",
)
ROUND_EVALUATE: Final = Topic(
    "fl/rounds/evaluate",
    EvaluationStart,
    (OPERATOR, COORDINATOR),
    (MANAGER, COORDINATOR),
    about="Evaluate a model on the participants' data without training.",
)
ROUND_UPDATE: Final = Topic(
    "fl/rounds/{round_id}/updates/{proplet_id}",
    None,
    (PROPLET,),
    (MANAGER,),
    about="An update: JSON, MessagePack, or a manifest.",
)
ROUND_TOTAL: Final = Topic(
    "fl/rounds/{round_id}/total",
    None,
    (SUM_SERVER,),
    (MANAGER,),
    about="With secure aggregation: the total of all updates, little-endian float32.",
)
FORWARDED_UPDATE: Final = Topic(
    "fml/updates",
    None,
    (MANAGER,),
    (COORDINATOR,),
    about="An update or total, forwarded unchanged, with `source-topic` as a user property.",
)
CONSENT_START: Final = Topic(
    "fl/consents/start",
    ConsentStart,
    (COORDINATOR,),
    (MANAGER,),
    about="Ask the owners of devices for the consent that an experiment lacks.",
)
FIT_START: Final = Topic(
    "fl/fits/start",
    FitSumStart,
    (COORDINATOR,),
    (MANAGER,),
    about="Sum the devices' histograms for one step of a fit of boosted trees.",
)
FIT_TOTAL: Final = Topic(
    "fl/fits/{sum_id}/total",
    None,
    (SUM_SERVER,),
    (COORDINATOR,),
    about="The secure sum of the histograms, little-endian int32, or its manifest.",
)
FIT_HISTOGRAMS: Final = Topic(
    "fl/fits/{sum_id}/histograms/{proplet_id}",
    None,
    (PROPLET,),
    (COORDINATOR,),
    about="With `unmasked_histograms`: one device's histograms, or their manifest.",
)
ROUND_STATE: Final = Topic(
    "fl/rounds/{round_id}/state",
    RoundState,
    (COORDINATOR,),
    (OBSERVER,),
    retained=True,
    about="Live progress of a round.",
    redact=redact_round,
)
ROUND_COMPLETE: Final = Topic(
    "fl/rounds/{round_id}/complete",
    RoundComplete,
    (COORDINATOR,),
    (OBSERVER,),
    retained=True,
    about="Outcome of a round, published once its model is available.",
    redact=redact_round,
    redact_for_devices=reduce_to_verdicts,
)
MODEL_PUBLISH: Final = Topic(
    "fl/models/publish",
    None,
    (COORDINATOR, OPERATOR),
    (MODEL_SERVER,),
    about="A model with version, parent, publish_id and digest; a manifest; or a ModelRequest.",
)
MODEL: Final = Topic(
    "fl/models/{name}_v{version}",
    None,
    (MODEL_SERVER,),
    (ANYONE,),
    retained=True,
    about="A model, or its manifest.",
    patterns=(("name", MODEL_NAME_PATTERN), ("version", "[0-9]{1,9}")),
)
QUANTIZED_MODEL: Final = Topic(
    "fl/models/I8/{name}_v{version}",
    None,
    (MODEL_SERVER,),
    (ANYONE,),
    retained=True,
    about="Quantized (I8) copy of a model, published when a round requests it.",
    patterns=MODEL.patterns,
)
PRODUCTION_MODEL: Final = Topic(
    "fl/models/production/{name}",
    None,
    (MODEL_SERVER,),
    (ANYONE,),
    retained=True,
    about="The model version in production, or its manifest.",
    patterns=(("name", MODEL_NAME_PATTERN),),
)
MODEL_INDEX: Final = Topic(
    "fl/models/index",
    ModelIndex,
    (MODEL_SERVER,),
    (OBSERVER,),
    retained=True,
    about="List of model versions; written last.",
)
MODEL_CATALOG: Final = Topic(
    "fl/models/catalog",
    ModelIndex,
    (MODEL_SERVER,),
    (ANYONE,),
    retained=True,
    about="The index without scores, for devices; published if the model server has a login.",
)
MODEL_ROLLBACK: Final = Topic(
    "fl/models/rollback",
    Rollback,
    (OPERATOR,),
    (COORDINATOR,),
    about="Roll back: create a new version with the content of an old one.",
)
MODEL_ADOPT: Final = Topic(
    "fl/models/adopt",
    Adopt,
    (OPERATOR,),
    (COORDINATOR,),
    about="Continue from a model produced by rounds unknown to the coordinator.",
)
EXPERIMENT_START: Final = Topic(
    "fl/experiments/start",
    ExperimentStart,
    (OPERATOR,),
    (COORDINATOR,),
    about="Run a sequence of rounds.",
)
EXPERIMENT_STOP: Final = Topic(
    "fl/experiments/{experiment_id}/stop",
    ExperimentStop,
    (OPERATOR,),
    (COORDINATOR,),
    about="Stop an experiment; with an empty payload, after its current round.",
)
EXPERIMENT_RESUME: Final = Topic(
    "fl/experiments/{experiment_id}/resume",
    ExperimentResume,
    (OPERATOR,),
    (COORDINATOR,),
    about="Continue an experiment that has ended; the payload may be empty.",
)
EXPERIMENT_STATE: Final = Topic(
    "fl/experiments/{experiment_id}/state",
    ExperimentState,
    (COORDINATOR,),
    (OBSERVER,),
    retained=True,
    about="Progress of an experiment.",
    redact=redact_experiment,
)
EXPERIMENT_CURVE: Final = Topic(
    "fl/experiments/{experiment_id}/curve/{n}",
    ExperimentCurve,
    (COORDINATOR,),
    (OBSERVER,),
    retained=True,
    about="Metrics of rounds 1 to 50 (n is 0), 51 to 100 (1) and so on.",
)
EXPERIMENT_RESULTS: Final = Topic(
    "fl/experiments/{experiment_id}/results/{n}",
    ExperimentResults,
    (COORDINATOR,),
    (OPERATOR,),
    retained=True,
    about="One part of the table of results, with each device's scores.",
)
INITIAL_MODEL_START: Final = Topic(
    "fl/first/start",
    None,
    (OPERATOR, COORDINATOR),
    (MANAGER,),
    about="Run a training program to create its initial model.",
)
INITIAL_MODEL: Final = Topic(
    "fl/first/{order_id}/{proplet_id}",
    None,
    (PROPLET,),
    (OPERATOR, COORDINATOR),
    about="A program's initial model, or its manifest.",
)
# Peer: 0.6.0, whose clients submit an unprepared experiment only if this is retained.
INITIAL_MODEL_CREATOR: Final = Topic(
    "fl/first/creator",
    None,
    (COORDINATOR,),
    (OPERATOR,),
    retained=True,
    about="Present if the coordinator prepares experiments, and the broker's ACL permits that.",
)
SPEEDS: Final = Topic(
    "fl/speeds/{name}",
    Speeds,
    (COORDINATOR,),
    (OPERATOR,),
    retained=True,
    about="Device speeds for one program and model, from rounds that assigned steps.",
)
COORDINATOR_STATE: Final = Topic(
    "fl/coordinator/state",
    CoordinatorState,
    (COORDINATOR,),
    (OBSERVER,),
    retained=True,
    about="Running rounds and experiments, and rejections that belong to no round.",
)
COORDINATOR_PROBLEMS: Final = Topic(
    "fl/coordinator/problems",
    ProblemList,
    (COORDINATOR,),
    (OBSERVER,),
    retained=True,
    about="The open problems of experiments.",
    redact=redact_problem_list,
)

ROUNDS_PER_CURVE_PART: Final = 50
"""Number of rounds whose metrics share one topic."""
MAX_CURVE_PARTS: Final = 40
"""Maximum number of curve topics per experiment, covering the last 2,000 rounds."""


def curve_topics(experiment_id: str, rounds: int) -> tuple[str, ...]:
    """Return the topics that hold the metrics of an experiment after ``rounds`` rounds."""
    last = max(0, rounds - 1) // ROUNDS_PER_CURVE_PART
    parts = range(max(0, last + 1 - MAX_CURVE_PARTS), last + 1)
    return tuple(EXPERIMENT_CURVE.format(experiment_id=experiment_id, n=part) for part in parts)


TABLE: Final = Topic(
    "fl/tables/{survey_id}/{proplet_id}",
    None,
    (PROPLET,),
    (OPERATOR,),
    about="A device's reply to a table query: a column summary, or whether it fits a model.",
)

TOPICS: Final = (
    ROUND_START, ROUND_EVALUATE, ROUND_UPDATE, ROUND_TOTAL, FORWARDED_UPDATE, ROUND_STATE,
    ROUND_COMPLETE, MODEL_PUBLISH, MODEL, QUANTIZED_MODEL, MODEL_INDEX, MODEL_ROLLBACK, MODEL_ADOPT,
    EXPERIMENT_START, EXPERIMENT_STOP, EXPERIMENT_STATE, EXPERIMENT_CURVE, SPEEDS,
    EXPERIMENT_RESULTS, COORDINATOR_STATE, TABLE, PRODUCTION_MODEL,
    INITIAL_MODEL_START, INITIAL_MODEL, INITIAL_MODEL_CREATOR, MODEL_CATALOG, EXPERIMENT_RESUME,
    COORDINATOR_PROBLEMS, FIT_START, FIT_TOTAL, FIT_HISTOGRAMS, CONSENT_START,
)  # fmt: skip


def unquantized_topic(model_uri: str) -> str:
    """Map a quantized model's topic to the original version's; return other topics unchanged."""
    ids = QUANTIZED_MODEL.match(model_uri)
    return model_uri if ids is None else MODEL.format(**ids)


def quantized_topic(model_uri: str) -> str:
    """Map a model version's topic to its quantized copy's; return other topics unchanged."""
    ids = MODEL.match(model_uri)
    return model_uri if ids is None else QUANTIZED_MODEL.format(**ids)


def model_name(model_uri: str) -> str:
    """Return the model name in a model topic, or "" if it has none, as in an invalid request."""
    fields = MODEL.match(model_uri)
    return fields["name"] if fields else ""
