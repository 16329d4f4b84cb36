"""Reads an order from options and a file."""

import json
from pathlib import Path

from roost.cli.errors import UsageProblem
from roost.cli.options import pairs
from roost.client.ids import require_id
from roost.client.orders import Fields, naming_program
from roost.client.zone import zone_here
from roost.wire.json import NotJson
from roost.wire.json import read_json as read_strictly


def read_json(file: Path) -> Fields:
    """A JSON object from a file.

    Raises:
        UsageProblem: there is none.
    """
    try:
        text = file.read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError) as problem:
        raise UsageProblem(f"cannot read {file}: {problem}") from problem
    return parse_json(str(file), text)


def parse_json(where: str, text: str) -> Fields:
    """A JSON object.

    Raises:
        UsageProblem: the text is none.
    """
    try:
        found = read_strictly(text)
    except NotJson as problem:
        raise UsageProblem(f"{where}: {problem}") from problem
    if not isinstance(found, dict):
        raise UsageProblem(f'{where} must be a JSON object, such as {{"lr":0.05}}')
    return found


def strategy_fields(text: str) -> Fields:
    """The fields of an order for a strategy, written as `NAME` or `NAME:SETTING=NUMBER,…`.

    Raises:
        UsageProblem: it is written otherwise.
    """
    name, colon, rest = text.partition(":")
    settings: dict[str, object] = {}
    for each in rest.split(",") if colon else ():
        setting, _, number = (part.strip() for part in each.partition("="))
        try:
            settings[setting] = json.loads(number)
        except ValueError:
            raise UsageProblem(
                f"--strategy {text}: {each!r} is no setting; write it as NAME:SETTING=NUMBER,…, "
                "such as fedadam:lr=0.02,tau=0.01"
            ) from None
    return {"strategy": name, "strategy_settings": settings or None}


def merge(file: Path | None, options: Fields) -> Fields:
    """The fields that `--file` and the options give; an option overrides the file.

    Names become lists, `hyperparams` an object, `program` an image and a model's name.

    Raises:
        UsageProblem: the file, the JSON or an id cannot be used.
    """
    said = {name: value for name, value in options.items() if value not in (None, ())}
    if "labels" in said:
        said["labels"] = pairs("--label", said["labels"])
    if "hyperparams" in said:
        said["hyperparams"] = parse_json("--hyperparams", said["hyperparams"])
    for field in said.keys() & {"participants", "reserve"}:
        names = [name.strip() for name in said[field].split(",")]
        said[field] = [require_id("proplet", name) for name in names if name]
    if "strategy" in said:
        said.update(strategy_fields(said["strategy"]))
    found = read_json(file) if file is not None else {}
    if "program" in said and "task_wasm_image" not in said:
        found.pop("task_wasm_image", None)  # an option overrides the file
    whole = {**found, **said}
    if whole.get("cron") is not None and whole.get("zone") is None:
        whole["zone"] = zone_here()
    return naming_program(whole)
