"""Loading of the catalog of purposes that the installed release ships (GUEST-110)."""

import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any, Final

import roost
from roost.wire.purposes import Purpose, PurposeCatalog

CATALOG_FILE_NAME: Final = "purposes.toml"


@cache
def load_purposes() -> PurposeCatalog:
    """Return the purposes that the installed packages declare.

    The catalogs are found by their file name, so the packages with the guests are not imported.
    """
    folders = dict.fromkeys(roost.__path__)
    files = [file for folder in folders for file in Path(folder).glob(f"*/{CATALOG_FILE_NAME}")]
    purposes: dict[str, Purpose] = {}
    for file in files:
        for purpose in read_purposes(file):
            purposes.setdefault(purpose.name, purpose)  # The first package wins, as in an import.
    return PurposeCatalog(tuple(purposes.values()))


def read_purposes(file: Path) -> Iterator[Purpose]:
    """Yield the purposes in a catalog file. A guest's digest is read from its `.sha256` file."""
    for name, table in tomllib.loads(file.read_text(encoding="utf-8")).items():
        recorded = file.with_name(f"{table['guest']}.sha256").read_text(encoding="ascii")
        fields: dict[str, Any] = {
            key: tuple(v) if isinstance(v, list) else v for key, v in table.items()
        }
        yield Purpose(**{**fields, "name": name, "guest": recorded.split()[0]})
