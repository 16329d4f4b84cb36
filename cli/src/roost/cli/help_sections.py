"""Headings for long `--help` pages."""

from collections.abc import Mapping
from typing import Any, TypeAlias

import click

Sections: TypeAlias = Mapping[str, str]
"""Maps each heading to the flags or commands listed under it, separated by spaces."""

_COMMON_FLAGS = "--json --state --team --broker --timeout -h --help"


class SectionedGroup(click.Group):
    """A group whose help lists its commands under headings. Unlisted commands come first."""

    def __init__(self, *args: Any, sections: Sections, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.sections = sections

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write each command's summary under its heading."""
        listed = " ".join(self.sections.values()).split()
        others = " ".join(name for name in self.list_commands(ctx) if name not in listed)
        for heading, names in {"Commands": others, **self.sections}.items():
            with formatter.section(heading):
                formatter.write_dl(
                    [
                        (name, command.get_short_help_str(formatter.width))
                        for name in names.split()
                        if (command := self.get_command(ctx, name))
                    ]
                )


class SectionedCommand(click.Command):
    """A command whose help lists its options under headings.

    Use it as `@click.command(cls=SectionedCommand, sections={"Limits": "--wall-s --memory-mb"})`.
    Options that no section names are listed first, under "Options". The options that most commands
    share are listed last. Flags that the command does not have are ignored, so that similar
    commands can share their sections.
    """

    def __init__(self, *args: Any, sections: Sections, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.sections = sections

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write each option under the first heading that names it, and omit empty headings."""
        unlisted = {
            param: record
            for param in self.get_params(ctx)
            if isinstance(param, click.Option) and (record := param.get_help_record(ctx))
        }
        by_flag = {flag: param for param in unlisted for flag in param.opts}
        grouped = {}
        for heading, flags in {**self.sections, "Common options": _COMMON_FLAGS}.items():
            params = (by_flag[flag] for flag in flags.split() if flag in by_flag)
            grouped[heading] = [unlisted.pop(param) for param in params if param in unlisted]
        for heading, records in {"Options": [*unlisted.values()], **grouped}.items():
            if records:
                with formatter.section(heading):
                    formatter.write_dl(records)
