"""Reading the JSON files in which a device stores requests and its owner's decisions."""

import stat
import sys
from functools import lru_cache
from pathlib import Path
from typing import TypeVar, cast

from pydantic import BaseModel, ValidationError
from roost.projects.errors import ProjectError
from roost.proplet.file_modes import explain_unusable_folder

_Model = TypeVar("_Model", bound=BaseModel)


def read_stored(file: Path, kind: type[_Model], repair: str) -> _Model:
    """Return a file's content, or the default of its kind if the file does not exist.

    Args:
        file: The file.
        kind: The model of its content.
        repair: What the owner must repeat after deleting a damaged file, in the imperative.

    Raises:
        ProjectError: If the file is unreadable or damaged, or any user could have written it.
    """
    try:
        if file.stat().st_mode & stat.S_IWOTH and sys.platform != "win32":
            raise ProjectError(
                explain_unusable_folder(file) or f"{file} is world-writable; run `chmod o-w` on it"
            )
        return cast("_Model", _parse(kind, file.read_bytes()))
    except FileNotFoundError:
        return kind()
    except OSError as error:
        raise ProjectError(f"cannot read {file}: {error.strerror}") from error
    except ValidationError:
        raise ProjectError(f"{file} is damaged; delete it, and {repair}") from None


@lru_cache(maxsize=8)  # A running project checks its approval ten times a second.
def _parse(kind: type[BaseModel], content: bytes) -> BaseModel:
    return kind.model_validate_json(content)
