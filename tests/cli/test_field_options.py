"""Options that fill in the fields of a message."""

from typing import Annotated, Any

import click
import pytest
from pydantic import Field
from roost.cli.commands import experiment
from roost.cli.commands import round as rounds
from roost.cli.commands.tasks import task
from roost.cli.message_field_options import (
    OptionSpec,
    field_options,
    merge_nested_options,
    options_for_remaining_fields,
)
from roost.cli.options import combine_options
from roost.cli.rounds.options import FIELDS_WITHOUT_OPTION
from roost.client.errors import UsageError
from roost.client.rounds import Policy, round_options_to_fields
from roost.protocol.round.messages import OnTimeout, RoundPolicy
from roost.protocol.task.request import TaskRequest
from roost.wire.message import Count, MessagePart


class Limits(MessagePart):
    """A part of the message below."""

    wall_s: float | None = Field(default=None, gt=0, le=60)


class Order(MessagePart):
    """A message."""

    tries: int = Field(default=3, ge=1, le=9, description="how often it is tried")
    free_mb: Count | None = None
    late: Annotated[OnTimeout, Field(strict=False)] | None = None
    name: str = "x"
    limits: Limits = Limits()


@click.command()
@combine_options(
    *field_options(
        Order,
        {
            "free_mb": OptionSpec("--free", "Memory that must be free."),
            "late": OptionSpec("--on-time N", "What to do.", "nothing"),
            "limits__wall_s": OptionSpec("--time", "When to end it."),
            "labels": OptionSpec("--label K=V", "No field.", multiple=True),
        },
    ),
    *options_for_remaining_fields(Order, {"free_mb", "late", "name", "limits"}),
)
def made(**given: Any) -> dict[str, Any]:
    """Return what was given."""
    return given


def test_option_takes_type_bounds_default_and_help_from_its_field() -> None:
    free, late, time, labels, tries = (each for each in made.params)
    context = click.Context(made)
    assert isinstance(free, click.Option)
    records = [each.get_help_record(context) for each in (free, late, time, labels, tries)]
    assert records == [
        ("--free MB", "Memory that must be free.  [x>=0]"),
        ("--on-time N", "What to do.  [default: (nothing)]"),
        ("--time S", "When to end it.  [0<x<=60]"),
        ("--label K=V", "No field. Can be repeated."),
        ("--tries INTEGER RANGE", "How often it is tried.  [default: (3); 1<=x<=9]"),
    ]


@pytest.mark.parametrize(
    "words", [["--free", "-1"], ["--time", "0"], ["--time", "61"], ["--on-time", "wait"]]
)
def test_option_rejects_values_that_violate_field_constraints(words: list[str]) -> None:
    with pytest.raises(click.BadParameter):
        made.main(words, standalone_mode=False)


def test_omitted_options_have_no_value() -> None:
    """This lets a request file or the service supply the value."""
    assert set(made.main([], standalone_mode=False).values()) == {None, ()}


def test_nested_option_overrides_only_its_own_field() -> None:
    said = {"health__interval_s": 60.0, "health__program": None, "env": {}, "priority": 0}
    file = {"health": {"interval_s": 5, "retries": 2}, "env": {"A": "1"}}
    assert merge_nested_options(said, file) == {
        "health": {"interval_s": 60.0, "retries": 2},
        "env": {"A": "1"},
        "priority": 0,
    }
    assert merge_nested_options({"limits__wall_s": 1.0}, {}) == {"limits": {"wall_s": 1.0}}
    with pytest.raises(UsageError, match="'health' must be a JSON object"):
        merge_nested_options(said, {"health": "well"})


@pytest.mark.parametrize(
    "start", [rounds.group.commands["start"], experiment.start], ids=["round", "experiment"]
)
def test_every_round_policy_field_has_an_option_or_an_exemption(start: click.Command) -> None:
    names = {param.name for param in start.params}
    assert set(RoundPolicy.model_fields) - names == set(FIELDS_WITHOUT_OPTION)


def test_round_policy_fields_are_available_in_the_python_api() -> None:
    said: Any = dict.fromkeys(Policy.__annotations__, ())
    assert set(RoundPolicy.model_fields) - set(round_options_to_fields(said)) == {
        "max_samples",
        "deadline_s",
        "timeout_is_default",
        "recipe",
    }


def test_each_field_of_a_task_request_has_an_option() -> None:
    """Fields that are set in another way are exempt."""
    names = {str(each.name).partition("__")[0] for each in task.group.commands["run"].params}
    by_others = {"selector": "--on", "proplet": "--on"}
    by_others |= {"v": "the message's version", "requested_by": "the manager"}
    by_others |= dict.fromkeys(("log_group", "linger_s", "continues"), "bindings of long series")
    assert set(TaskRequest.model_fields) - names == set(by_others)


def test_round_policy_field_without_a_type_hint_is_accepted_in_python() -> None:
    options: Any = {"max_samples": 5}
    assert round_options_to_fields(options) == options
