"""A flag that users guess for a positional argument, such as `--cron` for CRON."""

from typing import Any

import click


class ArgumentFlag(click.Option):
    """A hidden flag that replaces the positional argument of the same name.

    Use it as `@click.option("--cron", cls=ArgumentFlag)`. The command's last argument must be
    variadic.
    """

    def __init__(self, flags: tuple[str], **attributes: Any) -> None:
        [flag] = flags
        self._argument = flag.removeprefix("--")
        super().__init__(
            [flag, f"{self._argument}_flag"],
            hidden=True,
            expose_value=False,
            help=f"Same as {self._argument.upper()}.",
            **attributes,
        )

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:
        """Register the flag, and insert its value among the positional arguments."""
        super().add_to_parser(parser, ctx)
        parse_args = parser.parse_args
        names = [param.name for param in ctx.command.params if isinstance(param, click.Argument)]
        *single, variadic = names[names.index(self._argument) :]

        def parse_and_shift(args: list[str]) -> Any:
            values, rest, given = parse_args(args)
            if self in given:
                words = [values[n] for n in (self.name, *single) if isinstance(values.get(n), str)]
                values.update(zip(single, words, strict=False))
                if extra := words[len(single) :]:
                    others = values.get(variadic)
                    values[variadic] = (*extra, *(others if isinstance(others, tuple) else ()))
            return values, rest, given

        parser.parse_args = parse_and_shift
