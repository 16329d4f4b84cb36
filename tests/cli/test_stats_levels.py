"""The list syntax of `roost stats --levels`."""

from unittest.mock import Mock

import pytest
from click.testing import CliRunner
from roost.cli.commands.stats_analyses import ANALYSES


@pytest.mark.parametrize(
    ("text", "levels"),
    [
        ('White, "Asian, Pacific" ,Black', ["White", "Asian, Pacific", "Black"]),
        ("'a,b','c,d'", ["a,b", "c,d"]),
        ("Crohn's, Graves',,5\",", ["Crohn's", "Graves'", '5"']),
        ('"a","b"', ["a", "b"]),
    ],
)
def test_a_quoted_category_can_contain_commas(monkeypatch, text, levels):
    describe = Mock()
    monkeypatch.setattr("roost.stats.api.Stats.describe", describe)
    command = next(command for command in ANALYSES if command.name == "describe")
    CliRunner().invoke(command, ["--dataset", "t", "--levels", f"x={text}"])
    assert describe.call_args.kwargs["levels"] == {"x": levels}
