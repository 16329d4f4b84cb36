"""Command groups that import a command only when it is needed."""

import importlib
import sys
from collections.abc import Mapping
from typing import Any

import click
from roost.chassis.import_gc import gc_paused_for_imports
from roost.cli import platform_guards
from roost.cli.help_pages import use_help_pages


class LazyGroup(click.Group):
    """A group that imports some of its commands only to run them or to show their help.

    Args:
        lazy: Maps each such command's name to its module in `roost.cli.commands` and its attribute.
    """

    def __init__(self, *args: Any, lazy: Mapping[str, tuple[str, str]], **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.lazy = lazy

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of all commands in alphabetical order, without importing any."""
        return sorted({*super().list_commands(ctx), *self.lazy})

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Import and return the command, or return None if the name is unknown."""
        if cmd_name not in self.lazy:
            return super().get_command(ctx, cmd_name)
        return load_command(cmd_name, *self.lazy[cmd_name])

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command, and consider the lazy ones too when correcting a typo."""
        try:
            return super().resolve_command(ctx, args)
        except click.NoSuchCommand as error:
            names = self.list_commands(ctx)
            raise click.NoSuchCommand(error.command_name, possibilities=names, ctx=ctx) from None


def load_command(name: str, module: str, attribute: str) -> click.Command:
    """Import a command, or return a placeholder if this system cannot import its module."""
    if not platform_guards.supports_module(module):
        return platform_guards.unavailable_command(name)
    full_name = f"roost.cli.commands.{module}"
    if full_name not in sys.modules:
        with gc_paused_for_imports():
            importlib.import_module(full_name)
    command = getattr(sys.modules[full_name], attribute)
    assert isinstance(command, click.Command)
    return use_help_pages(command)
