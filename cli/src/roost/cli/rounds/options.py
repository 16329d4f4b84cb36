"""Command-line options for round and experiment requests."""

from pathlib import Path
from typing import Any

import click
from pydantic import TypeAdapter, ValidationError
from roost.cli.device_options import on_option
from roost.cli.message_field_options import (
    Option,
    OptionSpec,
    default_flag,
    field_options,
    options_for_remaining_fields,
)
from roost.cli.options import combine_options, parse_key_values
from roost.client.errors import UsageError
from roost.client.requests.differential_privacy import MAX_EPSILON, MIN_EPSILON
from roost.client.training_requests import DEFAULT_ROUNDS
from roost.protocol.round.messages import (
    DEFAULT_MODEL_NAME,
    DEFAULT_STRATEGY,
    ExperimentStart,
    RoundPolicy,
    TopKFraction,
    Until,
    UpdateType,
)
from roost.protocol.round.model_types.registry import table_architectures
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES

# Round policy fields that have no option, with the reason.
FIELDS_WITHOUT_OPTION = {
    "strategy_settings": "set through --strategy",
    "max_samples": "protects a model from inflated sample counts, so it is not set per round",
    "deadline_s": "follows from the model's size unless --round-time is given",
    "timeout_is_default": "set unless --round-time is given",
    "recipe": "set unless --set chooses how to optimize",
}


def _parse_update_type(_context: click.Context, _option: click.Parameter, text: str | None) -> Any:
    try:
        return TypeAdapter(UpdateType | TopKFraction | None).validate_python(text)
    except ValidationError:
        message = f"must be F32, F16, I8, sum or topk:SHARE with SHARE below 1, got {text!r}"
        raise click.BadParameter(message) from None


def parse_per_round(_context: click.Context, _option: click.Parameter, text: str | None) -> Any:
    """Convert a count or a fraction to a number. The SDK parses or rejects any other text."""
    try:
        return text and (int(text) if text.isdecimal() else float(text))
    except ValueError:
        return text


def _parse_stopping_criteria(
    _context: click.Context, _option: click.Parameter, values: tuple[str, ...]
) -> Any:
    """Parse the `--until` stopping criteria into a dict, or None if there are none.

    Raises:
        UsageError: If a criterion is unknown or its value is not a number.
    """
    criteria: dict[str, float] = {}
    for name, text in parse_key_values("--until", values).items():
        share = text.removesuffix("%") if name == "accuracy" else text
        try:
            number = int(text) if name == "patience" else float(share)
            criteria[name] = number if share == text else number / 100
        except ValueError:
            raise UsageError(f"--until {name}={text}: {text!r} is not a number") from None
        if name not in Until.model_fields:
            known = ", ".join(Until.model_fields)
            raise UsageError(f"--until {name}: unknown stopping criterion; choose from {known}")
    return criteria or None


strategy_option = click.option(
    "--strategy",
    metavar="NAME[:SETTING=NUMBER,…]",
    show_default=DEFAULT_STRATEGY,
    help="Aggregation strategy, such as fedadam:lr=0.02 or median. Some strategies do not weight "
    "updates by their sample counts.",
)
update_type_option = click.option(
    "--update-type",
    metavar="F32|F16|I8|topk:SHARE",
    callback=_parse_update_type,
    show_default="F32",
    help="Update compression. F16 halves the size, I8 (8-bit quantization) "
    "quarters it, and topk:0.05 (top-k sparsification) sends the largest 5% of the deltas in 1/40 "
    "of the bytes and carries the rest forward. Works with the default guest and with "
    "scripts that use roost.train.",
)
secure_aggregation_option = click.option(
    "--secure-aggregation/--no-secure-aggregation",
    default=None,
    help="Mask the updates, so that the server learns only the sum of at least three devices' "
    "updates. Works with the default guest and with scripts that use roost.train.",
)
hyperparam_options = combine_options(
    click.option(
        "--set",
        "assignments",
        multiple=True,
        metavar="KEY=VALUE",
        help="Set a hyperparameter, such as lr=0.05. A script reads it with "
        "fl.settings.get(KEY, DEFAULT). Can be repeated.",
    ),
    click.option(
        "--hyperparams",
        metavar="JSON",
        help="Set hyperparameters from a JSON object. --set overrides single keys.",
    ),
)
epsilon_option = click.option(
    "--epsilon",
    type=click.FloatRange(MIN_EPSILON, MAX_EPSILON),
    metavar="E",
    show_default="no noise",
    help="Train with differential privacy (DP-SGD), which limits what the model reveals about any "
    "one row: 1 is strict, 3 typical, 8 weak. Covers all rounds since the model's first version.",
)
work_option = click.option(
    "--work",
    "work_s",
    type=click.FloatRange(0, 604_800, min_open=True),
    metavar="S",
    show_default="the same epochs for all",
    help="Mitigate stragglers: instead of a fixed number of epochs, give each device as many steps "
    "as it can run in about S seconds. Device speeds are estimated from past rounds.",
)
_ROUND_OPTIONS: dict[str, OptionSpec | Option] = {
    "model_uri": OptionSpec(
        "--model NAME[@VERSION]",
        "Base model. VERSION is a number, latest, best or production. A topic also works.",
        DEFAULT_MODEL_NAME,
    ),
    "data": click.option(
        "--dataset",
        "data",
        metavar="NAME",
        help="Train on the proplets' dataset with this name. If a table has no model yet, one is "
        "built to fit it, named after the dataset or by --model.",
    ),
    "task_wasm_image": OptionSpec(
        "--image REF",
        "Guest that trains the model: blob:…, oci://… or file:…. With --program, it runs only on "
        "devices that do not have the program.",
        "Roost's training guest",
    ),
    "program": OptionSpec(
        "--program NAME",
        "Train with the program that devices allow under this name. The model has the same name, "
        "and the program creates it if it does not exist.",
    ),
    "participants": on_option(
        "participants",
        "A,B,…|K=V",
        show_default="all online proplets",
        help="Invite these proplets, or the online ones that have this label. Can be repeated.",
    ),
    "hyperparams": hyperparam_options,
    "k_of_n": OptionSpec(
        "-k", "Quorum: close the round after this many updates.", "all participants"
    ),
    "timeout_s": OptionSpec(
        "--round-time",
        "Round timeout in seconds.",
        "300, or longer for a model above 8 MB; an experiment then waits up to a day for the "
        "devices that it needs",
    ),
    "work_s": work_option,
    "guest_s": OptionSpec(
        "--guest-time", "Kill a guest after this many seconds.", "same as --round-time"
    ),
    "on_timeout": OptionSpec("--on-timeout", "What to do if too few updates arrive in time."),
    "min_updates": OptionSpec(
        "--min-updates", "With --on-timeout aggregate, fail if fewer updates than this arrive."
    ),
    "on_worse": OptionSpec(
        "--on-worse",
        "What to do if the model gets much worse: keep the new version, or roll back to the "
        "previous one.",
        "keep",
    ),
    "strategy": strategy_option,
    "update_type": update_type_option,
    "secure_aggregation": secure_aggregation_option,
    "sum_of": click.option(
        "--sum-of",
        type=click.IntRange(1, MAX_SUM_DEVICES),
        metavar="N",
        show_default="3 with --secure-aggregation, or more if a device owner requires it",
        help="Secure aggregation: mask the updates, and unmask only a sum over at least this many "
        "devices, as with --secure-aggregation. Only boosted trees accept 1 or 2, and then send "
        "each device's histograms unmasked.",
    ),
    "sum_encoding": OptionSpec(
        "--sum-encoding",
        "Encoding for secure aggregation: wide is smaller and omits frozen tensors.",
        "wide, once all participants are known to support it",
    ),
    "epsilon": epsilon_option,
    "at_least": OptionSpec(
        "--at-least N",
        "Tolerate device dropout: do not wait for devices that have left, and accept N updates if "
        "no more can arrive. Before each round, an experiment waits until N devices are ready.",
        "the initial participants, with a quorum of -k",
    ),
    "reserve": OptionSpec(
        "--reserve A,B,…",
        "Reserve proplets, invited only if fewer than -k or --at-least participants are available "
        "or have responded by --reserve-after.",
    ),
    "reserve_after_s": OptionSpec(
        "--reserve-after",
        "Invite the reserve if too few have responded after this many seconds.",
        "half of --round-time",
    ),
    "model_type": click.option(
        "--model-type",
        type=click.Choice(["F32", "I8"]),
        show_default="F32",
        help="Encoding of the model sent to devices. I8 (8-bit quantization) is a quarter of the "
        "size and requires --update-type.",
    ),
}
architecture_option = click.option(
    "--arch",
    "architecture",
    type=click.Choice(table_architectures()),
    show_default="that of the existing model, or else mlp",
    help="With --dataset, the kind of model for a table. Gradient-boosted trees are often more "
    "accurate. One round fits them all, with the hyperparameters trees, depth, lr, bins, min_rows, "
    "l2, patience, holdout and seed.",
)
local_baselines_option = click.option(
    "--local-baselines/--no-local-baselines",
    default=None,
    help="Afterwards, train each device alone with the same initial model and work, and compare "
    "both models on its held-out samples. This doubles the training time.",
)
_EXPERIMENT_OPTIONS: dict[str, OptionSpec | Option] = {
    "experiment_id": OptionSpec(
        "--id", "Experiment ID. Each ID can be used only once.", "generated"
    ),
    "rounds": OptionSpec("--rounds", "Number of rounds to run.", str(DEFAULT_ROUNDS)),
    "participants_per_round": click.option(
        "--per-round",
        "participants_per_round",
        metavar="N|N%",
        callback=parse_per_round,
        show_default="all participants",
        help="Client sampling: invite this many participants to each round, or a percentage (20%).",
    ),
    "choose": OptionSpec(
        "--choose",
        "Client selection policy. With fair, the least often invited devices come first, and ties "
        "go to devices that are charging, then to those with a low load. Devices that are too hot "
        "or below 20% battery are skipped.",
        "random",
    ),
    "max_staleness": OptionSpec(
        "--late N",
        "Asynchronous aggregation (FedBuff): close a round after -k updates, and accept "
        "stragglers' updates up to N rounds stale, down-weighted by staleness. --round-time then "
        "limits how long a device may train.",
        "stragglers are dropped when a round closes",
    ),
    "objective": OptionSpec(
        "--objective max:METRIC",
        "The metric that decides the best version, early stopping and --on-worse, such as "
        "max:auc, max:val/dice or min:mse.",
        "the script's, or else accuracy; loss for a rare outcome or a number",
    ),
    "until": click.option(
        "--until",
        multiple=True,
        metavar="GOAL",
        callback=_parse_stopping_criteria,
        show_default="the last round",
        help="Early stopping criterion: accuracy=0.97, loss=0.1, target=0.9 (the value of the "
        "objective), patience=5 (rounds without "
        "improvement), seconds=3600 or megabytes=50 (models and updates transferred). Can be "
        "repeated. The first criterion that is met stops the experiment.",
    ),
    "evaluate_every": OptionSpec(
        "--evaluate-every M",
        "Federated evaluation: every M rounds and after the last, all participants evaluate the "
        "new version on their held-out samples.",
        "each round evaluates its base version",
    ),
    "test_on": OptionSpec(
        "--test-on NAME",
        "Use all of this proplet's data as a test set, and evaluate the new version on it after "
        "each round, or as often as --evaluate-every specifies.",
    ),
    "promote": click.option(
        "--promote/--no-promote",
        default=None,
        help="Start from the version in production, and replace it with the final version (with "
        "--at, each new one) if that scores no worse. Any --test-on device decides. A schedule "
        "on held-out rows tolerates a slightly worse score.",
    ),
    "local_baselines": local_baselines_option,
    "idle": click.option(
        "--idle/--no-idle",
        default=None,
        help="Invite only devices that are idle when a round starts.",
    ),
    "on_power": click.option(
        "--on-power/--no-on-power",
        default=None,
        help="Skip devices that are on battery when a round starts.",
    ),
    "cron": OptionSpec(
        "--at TIME",
        "Start one round daily at this time, such as 02:00, or on a cron schedule, with the "
        "devices that are ready then.",
        "rounds run back to back",
    ),
    "zone": OptionSpec("--zone", "Time zone of --at, such as Europe/Berlin.", "this machine's"),
    "within_s": OptionSpec(
        "--within",
        "Allow a scheduled round to start up to this many seconds late, if too few devices were "
        "ready or the coordinator was down. After that, it waits for the next scheduled time.",
        "3600",
    ),
    "fresh": click.option(
        "--fresh/--no-fresh",
        default=None,
        show_default="continue from the latest version",
        help="Restart from the model's first version, so that learning curves are comparable.",
    ),
}
_LISTED_FIELDS = {*_ROUND_OPTIONS, *FIELDS_WITHOUT_OPTION}
# Options for commands that start rounds: one per policy field, plus `--file`.
round_options = combine_options(
    *field_options(RoundPolicy, _ROUND_OPTIONS),
    *options_for_remaining_fields(RoundPolicy, _LISTED_FIELDS),
    click.option(
        "--file",
        type=click.Path(path_type=Path),
        help="Read the settings from this TOML file, whose keys are the options' names, or the "
        "request from this JSON file. Options override it.",
    ),
)
# Options that only apply to experiments.
experiment_options = combine_options(*field_options(ExperimentStart, _EXPERIMENT_OPTIONS))
_UNCHANGED = "unchanged"
# The participant and quorum options of `start`, which `resume` can change.
resume_options = combine_options(
    *field_options(
        ExperimentStart,
        {
            "participants": on_option(
                "participants",
                "A,B,…|K=V",
                show_default=_UNCHANGED,
                help="Continue with these proplets, or with those that have this label. The "
                "experiment's quorum is lowered to fit them.",
            ),
            "participants_per_round": click.option(
                "--per-round",
                "participants_per_round",
                metavar="N|N%",
                callback=parse_per_round,
                show_default=_UNCHANGED,
                help="Client sampling: invite this many to each round, or a percentage (20%).",
            ),
            **{
                name: spec._replace(default=_UNCHANGED)
                for name in ("k_of_n", "at_least", "reserve", "on_timeout", "min_updates")
                if isinstance(spec := _ROUND_OPTIONS[name], OptionSpec)
            },
        },
    )
)
TRAINING_SECTIONS = {
    "Model and training": "--model --dataset --program --image --set --hyperparams --rounds "
    "--fresh",
    "Client selection and sampling": ("--on --per-round --choose --idle --on-power"),
    "Aggregation": "--strategy --on-worse",
    "Stragglers and timeouts": (
        "-k --round-time --guest-time --on-timeout --min-updates --at-least --work --late "
        "--reserve --reserve-after"
    ),
    "Compression and privacy": "--update-type --model-type --secure-aggregation --sum-of "
    "--sum-encoding --epsilon",
    "Evaluation and early stopping": "--evaluate-every --test-on --objective --until "
    "--local-baselines --promote",
    "Scheduling": "--at --zone --within",
    "Other round settings": " ".join(
        default_flag(name) for name in RoundPolicy.model_fields if name not in _LISTED_FIELDS
    ),
}
"""The help headings for `round_options` and `experiment_options`."""
