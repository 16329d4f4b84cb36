"""The names of the owner's files in a proplet's data folder."""

from typing import Final

RULES_FILE_NAME: Final = "mounts.toml"
PROGRAMS_FILE_NAME: Final = "programs.toml"
