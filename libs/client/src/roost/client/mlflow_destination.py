"""The tracking URI and the experiment that a value of `--mlflow` selects."""

import os
import re
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from roost.client.errors import UsageError

_MLFLOW_URI: Final = re.compile(r"(?!file:).*://|databricks(-uc)?$|arn:")
_ADDRESS: Final = re.compile(r"(([\w.-]{2,}|\[[\da-fA-F:]+\]):\d{1,5}|\d+(\.\d+){3})(/|$)")
_BROKEN_URL: Final = re.compile(r"(https?|sqlite|postgresql|mysql|databricks):(?!//)")


def check_destination(where: str) -> None:
    """Raise `UsageError` for a destination that is an incomplete URL, or lacks its experiment."""
    if _ADDRESS.match(where) or _BROKEN_URL.match(where):
        example = where if _ADDRESS.match(where) else "HOST:5000"
        raise UsageError(
            f"the MLflow destination {where!r} is not a complete URL; write http://{example} for "
            f"a server, or ./{where} for a folder"
        )
    if re.match(r"databricks($|://)", where) and not experiment_name().startswith("/"):
        raise UsageError(
            "Databricks needs an absolute path as the experiment's name; set "
            "MLFLOW_EXPERIMENT_NAME, for example to /Shared/roost"
        )


def experiment_name() -> str:
    """Return the name of the MLflow experiment that receives the runs."""
    return os.environ.get("MLFLOW_EXPERIMENT_NAME") or "roost"


def tracking_uri(where: str) -> str:
    """Return MLflow's own forms of URI unchanged, or else create the folder and return its URI.

    MLflow has retired its file store, so a folder gets an SQLite database unless it already
    contains a file store.
    """
    check_destination(where)
    if _MLFLOW_URI.match(where):
        return where
    folder = Path(unquote(urlsplit(where).path) if where.startswith("file:") else where).absolute()
    if any(folder.glob("*/meta.yaml")):
        return str(folder)
    folder.mkdir(parents=True, exist_ok=True)
    return f"sqlite:///{folder}/mlflow.db"


def hide_credentials(uri: str) -> str:
    """Return a URI without its user name, password and query."""
    return re.sub(r"(?<=://)[^/]*@|\?.*", "", uri)


def describe_destination(where: str) -> str:
    """Describe the store and the experiment to which a run was written."""
    return f"{hide_credentials(tracking_uri(where))}, in the experiment {experiment_name()}"
