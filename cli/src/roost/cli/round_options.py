"""Command-line options for round and experiment requests."""

from pathlib import Path
from typing import Any

import click
from pydantic import TypeAdapter, ValidationError
from roost.cli.errors import UsageProblem
from roost.cli.field_options import Option, Row, field_options, other_options
from roost.cli.options import pairs, together
from roost.client.private_orders import LEAST_EPSILON, MOST_EPSILON
from roost.protocol.round.messages import (
    DEFAULT_MODEL_NAME,
    DEFAULT_STRATEGY,
    MAX_PARTICIPANTS,
    ExperimentStart,
    RoundPolicy,
    TopShare,
    Until,
    UpdateType,
)

ROUNDS = 10
# Round policy fields that have no option, with the reason.
WITHOUT = {
    "strategy_settings": "--strategy says them",
    "max_samples": "guards a model from wrong numbers of samples, which is not for each round",
}


def _update_type(_context: click.Context, _option: click.Parameter, given: str | None) -> Any:
    try:
        return TypeAdapter(UpdateType | TopShare | None).validate_python(given)
    except ValidationError:
        message = f"{given!r} is none of F32, F16, I8, sum, and topk: with a share below 1"
        raise click.BadParameter(message) from None


def _count(_context: click.Context, _option: click.Parameter, said: str | None) -> Any:
    """Parse `--per-round` as a count or a fraction of the participants; None means all.

    Raises:
        UsageProblem: If the value is neither a valid count nor a percentage.
    """
    if said is None:
        return None
    number = said.removesuffix("%")
    maximum = 100 if number != said else MAX_PARTICIPANTS
    if not (number.isascii() and number.isdecimal() and 0 < int(number) <= maximum):
        raise UsageProblem(f"--per-round {said}: give a number such as 5, or a share such as 20%")
    if number == said:
        return int(number)
    return int(number) / 100 if int(number) < maximum else None


def _goals(_context: click.Context, _option: click.Parameter, said: tuple[str, ...]) -> Any:
    """Parse the `--until` stopping criteria into a dict, or None if there are none.

    Raises:
        UsageProblem: If a criterion is unknown or its value is not a number.
    """
    criteria: dict[str, float] = {}
    for name, text in pairs("--until", said).items():
        share = text.removesuffix("%") if name == "accuracy" else text
        try:
            number = int(text) if name == "patience" else float(share)
            criteria[name] = number if share == text else number / 100
        except ValueError:
            raise UsageProblem(f"--until {name}={text}: {text!r} is no number") from None
        if name not in Until.model_fields:
            raise UsageProblem(f"--until {name}: there are {', '.join(Until.model_fields)}")
    return criteria or None


strategy_option = click.option(
    "--strategy",
    metavar="NAME[:SETTING=NUMBER,…]",
    show_default=DEFAULT_STRATEGY,
    help="How to average, such as fedadam:lr=0.02 or median. Some ignore how many samples an "
    "update has: see specs/strategies.md.",
)
update_type_option = click.option(
    "--update-type",
    metavar="F32|F16|I8|topk:SHARE|sum",
    callback=_update_type,
    show_default="F32",
    help="How updates travel. F16 takes half the bytes, I8 a quarter, and topk:0.05 a "
    "fortieth: the largest twentieth of the changes, the rest later. With sum the server unmasks "
    "the sum of at least three devices' updates. For Roost's guest and scripts with "
    "roost.train.",
)
epsilon_option = click.option(
    "--epsilon",
    type=click.FloatRange(LEAST_EPSILON, MOST_EPSILON),
    metavar="E",
    show_default="no noise",
    help="Train with noise, so that the model tells little of any one row (differential privacy): "
    "1 is strict, 3 usual, 8 weak. It counts all rounds since the model's first version.",
)
work_option = click.option(
    "--work",
    "work_s",
    type=click.FloatRange(0, 604_800, min_open=True),
    metavar="S",
    show_default="the same epochs for all",
    help="Give each device as many steps as it takes in about S seconds, in the place of epochs. "
    "Roost learns from past rounds how fast each is: see specs/uneven-fleets.md.",
)
_ROUND: dict[str, Row | Option] = {
    "model_uri": Row(
        "--model NAME|TOPIC",
        "Base model: a name, for its newest version, or the topic of one version.",
        DEFAULT_MODEL_NAME,
    ),
    "task_wasm_image": Row(
        "--image REF",
        "Guest that trains the model: blob:…, oci://… or file:…. With --program it is for the "
        "devices that do not have the program.",
        "Roost's training guest",
    ),
    "program": Row(
        "--program NAME",
        "Train with the program that devices allow by this name, and the model of that name, which "
        "the program makes if there is none.",
    ),
    "participants": Row(
        "--participants A,B,…",
        "Proplets to invite, separated by commas.",
        "all proplets that are online",
    ),
    "labels": Row(
        "--label K=V", "Invite the proplets that are online and have this label.", multiple=True
    ),
    "hyperparams": Row("--hyperparams JSON", "Settings for the guest, such as '{\"lr\":0.05}'."),
    "k_of_n": Row("-k", "Close the round after this many updates.", "all participants"),
    "timeout_s": Row("--time", "End the round after this many seconds."),
    "work_s": work_option,
    "guest_s": Row("--guest-time", "Kill a guest after this many seconds.", "the round's time"),
    "on_timeout": Row("--on-timeout", "What to do if too few updates arrive in time."),
    "min_updates": Row(
        "--min-updates", "With --on-timeout aggregate: fail with fewer updates than this."
    ),
    "on_worse": Row(
        "--on-worse",
        "What to do if the model becomes much worse: keep the new version, or go back to the one "
        "before.",
        "keep",
    ),
    "strategy": strategy_option,
    "update_type": update_type_option,
    "sum_of": Row(
        "--sum-of",
        "Mask the updates and unmask only a sum of at least this many devices, as with "
        "--update-type sum.",
        "3 with --update-type sum, more if an owner wants more",
    ),
    "epsilon": epsilon_option,
    "at_least": Row(
        "--at-least N",
        "Let devices come and go: one that has left is not waited for, and N updates suffice when "
        "no more can come. An experiment asks before each round who is ready, and waits for N.",
        "those of the start take part, and -k must answer",
    ),
    "reserve": Row(
        "--reserve A,B,…",
        "Proplets that take part only if fewer than -k or --at-least are there, or have answered "
        "after --reserve-after.",
    ),
    "reserve_after_s": Row(
        "--reserve-after",
        "Call the reserve if too few have answered after this many seconds.",
        "half of --time",
    ),
    "model_type": click.option(
        "--model-type",
        type=click.Choice(["F32", "I8"]),
        show_default="F32",
        help="How the model travels to the devices. I8 takes a quarter of the bytes, and wants an "
        "--update-type beside it.",
    ),
}
_EXPERIMENT: dict[str, Row | Option] = {
    "experiment_id": Row("--id", "Id of the experiment. An id can be used once.", "a new one"),
    "rounds": Row("--rounds", "Number of rounds to run.", str(ROUNDS)),
    "participants_per_round": click.option(
        "--per-round",
        "participants_per_round",
        metavar="N|N%",
        callback=_count,
        show_default="all participants",
        help="Invite this many participants to each round, or this share of them: 20%.",
    ),
    "choose": Row(
        "--choose",
        "How to choose devices to invite. With fair, those that were invited least come first, "
        "among equals those on a charger, then those with little load. Left out are those that are "
        "too hot or have less than 20 % in their battery.",
        "random",
    ),
    "max_staleness": Row(
        "--late N",
        "Do not wait for slow devices, nor cut them off (FedBuff): a round closes with its -k "
        "updates, and others count up to N rounds later, the less the later. --time is how long a "
        "device may train.",
        "who is late is cut off when a round closes",
    ),
    "until": click.option(
        "--until",
        multiple=True,
        metavar="GOAL",
        callback=_goals,
        show_default="the last round",
        help="End earlier: accuracy=0.97, loss=0.1, patience=5 (so many rounds without a better "
        "version), seconds=3600 or megabytes=50 (of models and updates that travelled). Can be "
        "repeated, and the first goal that is reached counts.",
    ),
    "evaluate_every": Row(
        "--evaluate-every M",
        "After every M rounds, and after the last one, let all participants measure the new "
        "version on samples that they do not train on.",
        "each round measures the version that it begins with",
    ),
    "test_on": Row(
        "--test-on NAME",
        "As often, or after each round, let this proplet measure the new version on all its data: "
        "a test set.",
    ),
    "idle": click.option(
        "--idle",
        is_flag=True,
        default=None,
        help="Invite to each round only who has nothing else to do then.",
    ),
    "on_power": click.option(
        "--on-power",
        is_flag=True,
        default=None,
        help="Leave devices out of a round that run on a battery when it begins.",
    ),
    "cron": Row(
        "--at TIME",
        "Begin one round each day at this time, such as 02:00, or at the times of a cron "
        "expression, with those who are ready then.",
        "one round after the other",
    ),
    "zone": Row("--zone", "Time zone of --at, such as Europe/Berlin.", "this machine's"),
    "within_s": Row(
        "--within",
        "Let a round begin up to this many seconds after its time, if too few were ready or the "
        "coordinator was down. Later it waits for the next time.",
        "3600",
    ),
    "fresh": click.option(
        "--fresh",
        is_flag=True,
        default=None,
        show_default="go on from the newest version",
        help="Begin anew with the first version of the model, so that curves can be compared.",
    ),
}
# Options for commands that start rounds: one per policy field, plus `--file`.
round_options = together(
    *field_options(RoundPolicy, _ROUND),
    *other_options(RoundPolicy, {*_ROUND, *WITHOUT}),
    click.option(
        "--file",
        type=click.Path(path_type=Path),
        help="Read the order from this JSON file. Options override its fields.",
    ),
)
# Options that only apply to experiments.
experiment_options = together(*field_options(ExperimentStart, _EXPERIMENT))
