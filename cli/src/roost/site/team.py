"""A team: a Roost of its own on a site's broker, below a prefix to which its rights are confined.

Its folder, `teams/NAME` in the broker's, has its own users and invitations. Addresses and
certificates are the site's.
"""

from __future__ import annotations

import re
import secrets
from dataclasses import dataclass
from typing import Final

from pydantic import TypeAdapter, ValidationError
from roost.client.errors import RoostError, UsageProblem
from roost.wire.message import describe

TOPICS: Final = "teams/"
_NAME: Final = re.compile(r"[a-z0-9][a-z0-9-]{0,19}")
_TAG_BYTES: Final = 6


@dataclass(frozen=True)
class Team:
    """What the rights of a team are generated from.

    Attributes:
        name: What people call it.
        tag: Random, and part of its user names. Those are the client ids of its services and
            boards, and an operator of any team who knew one could end that connection.
        workloads: Folder of its workload bindings.
        builtin_workloads: Folder of the bindings that `workloads` is added to; empty if none.
    """

    name: str
    tag: str
    workloads: str
    builtin_workloads: str = ""

    @classmethod
    def new(cls, name: str, workloads: str, builtin_workloads: str = "") -> Team:
        """Make one whose user names nobody can guess."""
        return cls(require_name(name), secrets.token_hex(_TAG_BYTES), workloads, builtin_workloads)

    @property
    def prefix(self) -> str:
        """What goes before all its topics."""
        return f"{TOPICS}{self.name}/"

    @property
    def user_prefix(self) -> str:
        """What goes before the names of its users, at the broker."""
        return f"{self.name}.{self.tag}."

    def dump(self) -> str:
        """The text of `team.json`."""
        return _TEAM.dump_json(self, indent=1).decode() + "\n"

    @classmethod
    def parse(cls, text: str) -> Team:
        """Read what `dump` wrote.

        Raises:
            RoostError: it is damaged.
        """
        try:
            return _TEAM.validate_json(text)
        except ValidationError as problem:
            raise RoostError(
                f"team.json is damaged: {describe(problem)}; restore it from a backup"
            ) from None


_TEAM = TypeAdapter(Team)


def require_name(name: str) -> str:
    """Return a team's name, which becomes a folder and a level of topics.

    Raises:
        UsageProblem: it is none.
    """
    if _NAME.fullmatch(name) is None:
        raise UsageProblem(
            f"{name!r} cannot be a team's name: 1 to 20 small letters, digits and dashes, "
            "beginning with a letter or a digit"
        )
    return name
