"""The compatibility table: which features of a training request can be combined (COMPAT-001 ff.).

Two features combine unless ``CONFLICTS`` lists them, or ``REQUIREMENTS`` makes one of them depend
on a feature that conflicts with the other. The clients, the coordinator and the manual's
compatibility page all read these declarations. Each model type adds its own (`model_types`).
"""

from collections.abc import Mapping, Sized
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final

from roost.protocol.round.privacy import DP_SGD
from roost.protocol.round.topics import unquantized_topic

_PROGRAM: Final = "program:"
SITE_IMAGE: Final = f"{_PROGRAM}site"


class Feature(Enum):
    """A training option or device property that may be incompatible with another.

    Attributes:
        title: Its name in messages and in the manual.
        option: How a request enables it; empty for the features of a device.
    """

    SECURE_AGGREGATION = "secure aggregation", "--secure-aggregation and --sum-of (`sum_of`)"
    DP = "differential privacy", "--epsilon (`epsilon`)"
    QUANTIZED_UPDATES = "update quantization", "--update-type F16 or I8 (`update_type`)"
    TOP_K = "top-k sparsification", "--update-type topk (`update_type`)"
    QUANTIZED_MODEL = "model quantization", "--model-type I8 (`model_type`)"
    MEAN_STRATEGY = "a server optimizer", "--strategy (`strategy`)"
    PER_UPDATE_STRATEGY = "a per-update strategy", "--strategy (`strategy`)"
    COORDINATE_STRATEGY = "a coordinate-wise strategy", "--strategy (`strategy`)"
    SCAFFOLD = "SCAFFOLD", "the hyperparameter `scaffold`"
    ASYNC = "asynchronous aggregation", "--late (`max_staleness`; `late` in Python)"
    WORK = "time-based work", "--work (`work_s`, `steps`)"
    RESERVE = "a reserve", "--reserve (`reserve`)"
    SCHEDULE = "a schedule", "--at (`cron`; `at` in Python)"
    TEST_SET = "a test device", "--test-on (`test_on`)"
    LOCAL_BASELINES = "local baselines", "--local-baselines (`local_baselines`)"
    TUNING = "tuning", "`roost tune`"
    SCRIPT = "a training script", "--program (`program`)"

    BUDGET = "a privacy budget", ""
    SUM_POLICY = "a --sum-of policy", ""
    ALLOWLIST = "an image allowlist", ""
    SITE = "a child site", ""
    PHONE = "a phone", ""
    RESTORE = "a restore from backup", ""

    def __init__(self, title: str, option: str) -> None:
        self.title, self.option = title, option


class RoundOption(Enum):
    """An option of rounds that conflicts with no feature as such, but may with a model type.

    Attributes:
        title: Its name in messages and in the manual.
        option: How a request enables it.
    """

    STRATEGY = "an aggregation strategy", "--strategy (`strategy`, `strategy_settings`)"
    SAMPLING = "client sampling", "--per-round (`participants_per_round`)"
    CHOICE = "client selection", "--choose (`choose`)"
    SUM_ENCODING = "another encoding of sums", "--sum-encoding (`sum_encoding`)"
    PARTIAL_AGGREGATION = "partial aggregation", "--on-timeout aggregate (`on_timeout`)"
    PARTIAL_QUORUM = "a quorum below the number of devices", "-k (`k_of_n`)"

    def __init__(self, title: str, option: str) -> None:
        self.title, self.option = title, option


_F: Final = Feature
Features = AbstractSet[Feature]

STRATEGIES: Final[Mapping[Feature, tuple[str, ...]]] = {
    _F.MEAN_STRATEGY: ("fedadagrad", "fedadam", "fedavgm", "fedyogi"),
    _F.PER_UPDATE_STRATEGY: ("fednova", "multikrum", "normclip"),
    _F.COORDINATE_STRATEGY: ("median", "trimmedmean"),
}
"""The built-in strategies other than FedAvg. The coordinator classifies custom ones itself."""


@dataclass(frozen=True, slots=True)
class FeatureConflict:
    """Two features that cannot be combined.

    Attributes:
        first: A feature of the request.
        second: Another feature of the request, or a feature of a device.
        reason: Why they cannot be combined.
        fix: The advice, if it is not to drop one of the two.
        unless: A third feature that resolves the conflict.
    """

    first: Feature
    second: Feature
    reason: str
    fix: str = ""
    unless: Feature | None = None

    @property
    def pair(self) -> frozenset[Feature]:
        """The two conflicting features."""
        return frozenset({self.first, self.second})

    @property
    def summary(self) -> str:
        """A description of which two features conflict and why, without advice."""
        return f"cannot combine {self.first.title} with {self.second.title}: {self.reason}"

    def __str__(self) -> str:
        fix = self.fix or f"leave out {self.second.option}, or {self.first.option}"
        return f"{self.summary}; {fix}"


_MASKED: Final = "masked updates are neither quantized nor sparse"
_HIDDEN: Final = "the strategy reads individual updates, which the sum hides"
_USE_MEAN: Final = f"use fedavg, {', '.join(STRATEGIES[_F.MEAN_STRATEGY])}"
_STATEFUL: Final = "devices would reuse state from earlier training, which epsilon does not count"

CONFLICTS: Final = (
    FeatureConflict(_F.SECURE_AGGREGATION, _F.QUANTIZED_UPDATES, _MASKED),
    FeatureConflict(_F.SECURE_AGGREGATION, _F.TOP_K, _MASKED),
    FeatureConflict(_F.SECURE_AGGREGATION, _F.PER_UPDATE_STRATEGY, _HIDDEN, _USE_MEAN),
    FeatureConflict(_F.SECURE_AGGREGATION, _F.COORDINATE_STRATEGY, _HIDDEN, _USE_MEAN),
    FeatureConflict(
        _F.SECURE_AGGREGATION, _F.ASYNC, "a sum is closed once, so late updates cannot count"
    ),
    FeatureConflict(
        _F.SECURE_AGGREGATION,
        _F.RESERVE,
        "the participants of a secure sum are fixed when it starts",
        f"leave out {_F.RESERVE.option}; --at-least (`at_least`) tolerates missing devices",
    ),
    FeatureConflict(_F.SECURE_AGGREGATION, _F.SITE, "a site cannot mask its update"),
    FeatureConflict(
        _F.DP, _F.TOP_K, _STATEFUL, "use --update-type I8 (`update_type`) instead of topk"
    ),
    FeatureConflict(_F.DP, _F.SCAFFOLD, _STATEFUL),
    FeatureConflict(
        _F.DP, _F.WORK, "the noise is calibrated for the same number of steps on all devices"
    ),
    FeatureConflict(
        _F.DP,
        _F.TUNING,
        "every trial would spend that epsilon again, and the choice among them leaks data too",
        "use `roost experiment start --epsilon`, which chooses the settings",
    ),
    FeatureConflict(_F.DP, _F.SITE, "a site does not pass the noise settings on to its devices"),
    FeatureConflict(
        _F.TOP_K,
        _F.COORDINATE_STRATEGY,
        "the strategy compares all updates at each parameter, and most would be unchanged there",
        "use --update-type I8 or F16 (`update_type`) instead of topk",
    ),
    FeatureConflict(
        _F.SECURE_AGGREGATION, _F.LOCAL_BASELINES, "they reveal each device's own scores"
    ),
    FeatureConflict(
        _F.DP, _F.LOCAL_BASELINES, "their training and scores would spend the budget again"
    ),
    FeatureConflict(
        _F.SCHEDULE, _F.LOCAL_BASELINES, "they run last, on other data than the scheduled rounds"
    ),
    FeatureConflict(
        _F.TUNING,
        _F.LOCAL_BASELINES,
        "trials are compared only with each other",
        "use `roost experiment start --local-baselines` with the best settings",
    ),
    FeatureConflict(_F.SCRIPT, _F.PHONE, "a phone runs only WebAssembly guests"),
    FeatureConflict(_F.SCRIPT, _F.SITE, "a site runs only its own `site` program"),
    FeatureConflict(
        _F.TEST_SET, _F.SUM_POLICY, "the test device reports its metrics outside any sum"
    ),
    FeatureConflict(
        _F.TEST_SET,
        _F.BUDGET,
        "the test device adds noise only if it is also a participant of a run with --epsilon",
        unless=_F.DP,
    ),
)

REQUIREMENTS: Final[Mapping[Feature, Feature]] = {
    _F.BUDGET: _F.DP,
    _F.SUM_POLICY: _F.SECURE_AGGREGATION,
}
"""The feature that a request needs before a device with an owner's policy takes part."""


def request_features(fields: Mapping[str, Any]) -> frozenset[Feature]:
    """Return the features that a round or an experiment uses.

    Args:
        fields: The fields of the request. They may be incomplete, and need not be valid.
    """
    hyperparams = fields.get("hyperparams")
    hyperparams = hyperparams if isinstance(hyperparams, Mapping) else {}
    update_type, model = str(fields.get("update_type")), str(fields.get("model_uri"))
    images = str(fields.get("task_wasm_image")).split(" ")
    trains = fields.get("measure_on") is None
    enabled = {
        _F.SECURE_AGGREGATION: update_type == "sum",
        _F.DP: fields.get("epsilon") is not None or DP_SGD in hyperparams,
        _F.QUANTIZED_UPDATES: update_type in ("F16", "I8"),
        _F.TOP_K: trains and update_type.startswith("topk:"),
        _F.QUANTIZED_MODEL: fields.get("model_type") == "I8" or unquantized_topic(model) != model,
        _F.SCAFFOLD: trains and hyperparams.get("scaffold"),
        _F.ASYNC: fields.get("max_staleness"),
        _F.WORK: trains and (fields.get("work_s") is not None or fields.get("steps")),
        _F.RESERVE: fields.get("reserve"),
        _F.SCHEDULE: fields.get("cron"),
        _F.TEST_SET: fields.get("test_on"),
        _F.LOCAL_BASELINES: fields.get("local_baselines"),
        _F.SCRIPT: any(name.startswith(_PROGRAM) for name in images if name != SITE_IMAGE),
        **{feature: fields.get("strategy") in names for feature, names in STRATEGIES.items()},
    }
    return frozenset(feature for feature, is_on in enabled.items() if is_on)


def request_options(fields: Mapping[str, Any]) -> frozenset[RoundOption]:
    """Return the options that a round or an experiment uses; see `request_features`."""
    quorum, listed = fields.get("k_of_n"), fields.get("participants")
    has_strategy = fields.get("strategy") not in (None, "fedavg")
    enabled = {
        RoundOption.STRATEGY: has_strategy or fields.get("strategy_settings"),
        RoundOption.SAMPLING: fields.get("participants_per_round"),
        RoundOption.CHOICE: fields.get("choose"),
        RoundOption.SUM_ENCODING: fields.get("sum_encoding"),
        RoundOption.PARTIAL_AGGREGATION: fields.get("on_timeout") == "aggregate",
        RoundOption.PARTIAL_QUORUM: (
            isinstance(quorum, int) and isinstance(listed, Sized) and quorum < len(listed)
        ),
    }
    return frozenset(option for option, is_on in enabled.items() if is_on)


def find_conflict(features: Features) -> FeatureConflict | None:
    """Return the first conflict among some features, or None if they all combine."""
    matching = (conflict for conflict in CONFLICTS if conflict.pair <= features)
    return next((conflict for conflict in matching if conflict.unless not in features), None)
