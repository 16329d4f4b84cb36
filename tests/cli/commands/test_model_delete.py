"""The arguments of `roost model remove`."""

from collections.abc import Callable
from contextlib import nullcontext
from unittest.mock import Mock

import pytest
from roost.cli.commands.models import model_storage
from roost.cli.options import CommandContext

from tests.support.cli import CommandResult


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("dino", "all versions of dino would be deleted"),
        ("dino 3 4", "v3, v4 of dino would be deleted"),
        ("--model dino", "all versions of dino would be deleted"),
        ("3 4 --model dino", "v3, v4 of dino would be deleted"),
        (
            "--model dino resnet",
            "with --model, the arguments must be version numbers, got 'resnet'",
        ),
        ("", "specify the model to delete"),
    ],
)
def test_the_name_is_an_argument_or_an_option(
    roost: Callable[..., CommandResult],
    monkeypatch: pytest.MonkeyPatch,
    arguments: str,
    expected: str,
) -> None:
    """The other model commands take --model. Unlike them, this one has no default model."""
    monkeypatch.setattr(CommandContext, "connect", lambda _call: nullcontext())
    monkeypatch.setattr(model_storage, "find_version", Mock())
    result = roost("model", "delete", *arguments.split())
    assert result.code == 2
    assert expected in result.err
