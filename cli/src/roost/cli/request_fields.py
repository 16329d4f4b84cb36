"""Building a request's fields from command-line options and a JSON file."""

from pathlib import Path
from typing import Any

from roost.cli.hyperparams import apply_assignments, parse_assignments
from roost.cli.options import parse_key_values
from roost.client.errors import UsageError
from roost.client.ids import require_id
from roost.client.requests.strategy_syntax import parse_strategy
from roost.client.time_zone import local_time_zone
from roost.wire.json import InvalidJsonError
from roost.wire.json import read_json as parse_strict_json


def read_json(file: Path) -> dict[str, Any]:
    """Read a JSON object from a file.

    Raises:
        UsageError: If the file is unreadable or does not contain a JSON object.
    """
    try:
        text = file.read_text(encoding="utf-8-sig")
    except (OSError, UnicodeDecodeError) as error:
        raise UsageError(f"cannot read {file}: {error}") from error
    return parse_json(str(file), text)


def parse_json(where: str, text: str) -> dict[str, Any]:
    """Parse a JSON object; `where` names its source in error messages.

    Raises:
        UsageError: If the text is not a JSON object.
    """
    try:
        value = parse_strict_json(text)
    except InvalidJsonError as error:
        raise UsageError(f"{where}: {error}") from error
    if not isinstance(value, dict):
        raise UsageError(f'{where} must be a JSON object, such as {{"lr":0.05}}')
    return value


def merge_request_fields(file: Path | None, options: dict[str, Any]) -> dict[str, Any]:
    """Merge `--file` and the options into request fields. Options take precedence.

    Comma-separated names become lists, and `hyperparams` becomes an object, to which `--set` adds.

    Raises:
        UsageError: If the file, the JSON or an id is invalid.
    """
    given = {name: value for name, value in options.items() if value not in (None, ())}
    assignments = parse_assignments(given.pop("assignments", ()))
    if given.pop("secure_aggregation", False) and given.setdefault("update_type", "sum") != "sum":
        raise UsageError(
            f"cannot combine secure aggregation with --update-type {given['update_type']}, because "
            "masked updates cannot be compressed; omit --update-type, or override an experiment "
            "file with --no-secure-aggregation"
        )
    if "labels" in given:
        given["labels"] = parse_key_values("--on", given["labels"])
    if "hyperparams" in given:
        given["hyperparams"] = parse_json("--hyperparams", given["hyperparams"])
    for field in given.keys() & {"participants", "reserve"}:
        names = [name.strip() for name in given[field].split(",")]
        given[field] = [require_id("proplet", name) for name in names if name]
    if "strategy" in given:
        given.update(parse_strategy(given["strategy"]))
    from_file = read_json(file) if file is not None else {}
    if "program" in given and "task_wasm_image" not in given:
        from_file.pop("task_wasm_image", None)  # `--program` overrides the file's image.
    merged = {**from_file, **given}
    merged = {name: value for name, value in merged.items() if given.get(name) is not False}
    if assignments:
        if not isinstance(hyperparams := merged.get("hyperparams", {}), dict):
            raise UsageError(f"{file}: 'hyperparams' must be a JSON object, got {hyperparams!r}")
        merged["hyperparams"] = apply_assignments(hyperparams, assignments)
    if merged.get("cron") is not None and merged.get("zone") is None:
        merged["zone"] = local_time_zone()
    return merged
