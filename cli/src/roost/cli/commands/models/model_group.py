"""The `roost model` group: complete, or only `list` and `pull` where NumPy is missing."""

import click
from roost.chassis.server_imports import explain_missing_package
from roost.cli.commands.models import model_reading
from roost.client.errors import RoostError


class _ReadingGroup(click.Group):
    """A group whose other commands fail with the advice to install a package."""

    def __init__(self, advice: str) -> None:
        super().__init__(
            "model",
            [model_reading.list_, model_reading.pull],
            help="List and download the site's models.",
            epilog=f"For other commands, such as export and predict: {advice}",
        )
        self._advice = advice

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args[0] not in self.commands and not ctx.resilient_parsing:
            raise RoostError(self._advice)
        return super().resolve_command(ctx, args)


def _load_group() -> click.Group:
    try:
        from roost.cli.commands.models import model  # noqa: PLC0415 - roost-board has no NumPy
    except ModuleNotFoundError as error:
        if not (advice := explain_missing_package(error.name)):
            raise
        return _ReadingGroup(advice)
    return model.group


group = _load_group()
