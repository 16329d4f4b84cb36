"""The options of a task request, and their conversion to a `TaskRequest`."""

import base64
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click
from roost.cli.device_options import split_devices
from roost.cli.guest_options import invoke_option, writable_root_option
from roost.cli.message_field_options import Option, OptionSpec, field_options, merge_nested_options
from roost.cli.options import combine_options, parse_key_values
from roost.cli.request_fields import read_json
from roost.client.errors import UsageError
from roost.client.ids import generate_id, require_id
from roost.client.requests.task_sums import secure_sum_output_for_stdout
from roost.client.requests.unknown_fields import reject_misspelled_fields
from roost.client.tasks import parse_task
from roost.protocol.task.request import MAX_DEADLINE_S, LineFormat, Readers, Restart, TaskRequest
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.protocol.task.script_names import SCRIPT
from roost.protocol.task.secure_sum.sums import MAX_SUM_DEVICES, MIN_SUM_DEVICES
from roost.site.signing.site_signatures import signed_script_inputs

DEPENDENCY_PARAMS = ("after", "run_if")
"""The parameters that make a task depend on others."""
# Options that do not map directly to a request field.
_NON_FIELD_OPTIONS = {
    "places", "count", "update", "outputs__keep_s", "outputs__sum__at_least",
}  # fmt: skip
_UPDATE_OPTIONS = ("at_once", "then_at_once", "monitor_s")
_DEADLINE_S = TaskRequest.model_fields["deadline_s"].default


class _SumSizeRange(click.IntRange):
    """The minimum number of devices in a secure sum, with an explanation of why two are too few."""

    name = "integer range"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        number: int = click.INT.convert(value, param, ctx)
        if number < MIN_SUM_DEVICES:
            self.fail(
                f"{number} is too few: a secure sum needs at least {MIN_SUM_DEVICES} devices, "
                "because with two, each can deduce the other's value",
                param,
                ctx,
            )
        return int(super().convert(value, param, ctx))


_ROWS: dict[str, OptionSpec | Option] = {
    "task_id": OptionSpec("--id", "Task id. Each id can be used only once.", "generated"),
    "places": OptionSpec(
        "--on K=V|NAME",
        "Run the task on a proplet with this label or name. Multiple labels must all match. With "
        "multiple names, the task runs on each.",
        multiple=True,
    ),
    "all": click.option(
        "--all",
        "proplets",
        flag_value="all",
        help="Run the task on every matching proplet. Offline ones have until the deadline.",
    ),
    "online": click.option(
        "--online",
        "proplets",
        flag_value="online",
        help="Run the task on every matching proplet that is online now.",
    ),
    "count": click.option(
        "--count",
        type=click.IntRange(min=1),
        help="Run the task on this many matching online proplets.",
    ),
    "env": OptionSpec("--env K=V", "Set an environment variable.", multiple=True),
    "invoke": invoke_option,
    "writable_root": writable_root_option,
    "inputs": OptionSpec(
        "--in NAME=FILE|topic:T|blob:B",
        "Provide the input file /in/NAME from a file, a retained topic or a blob.",
        multiple=True,
    ),
    "outputs": OptionSpec(
        "--out FILE=TOPIC",
        "Publish /out/FILE on TOPIC if the program succeeds. {proplet} in TOPIC is replaced with "
        "the device's name.",
        multiple=True,
    ),
    "outputs__keep_s": OptionSpec(
        "--keep", "Retain --out messages on the broker for this many seconds, for later tasks."
    ),
    "outputs__sum__at_least": click.option(
        "--sum-of",
        "outputs__sum__at_least",
        type=_SumSizeRange(MIN_SUM_DEVICES, MAX_SUM_DEVICES),
        metavar="DEVICES",
        help="Secure sum: reveal only the sum of the numbers that at least this many devices "
        "print. Each device masks its numbers, so the server receives only the total. With --out, "
        "the numbers are read from /out/FILE and the sum is published on TOPIC.",
    ),
    "after": OptionSpec(
        "--after TASK", "Wait until this earlier task has finished.", multiple=True
    ),
    "run_if": OptionSpec(
        "--run-if", "With --after: run if those tasks succeeded, if any of them did not, or always."
    ),
    "stream__topics": OptionSpec(
        "--read TOPIC",
        "Stream each message on TOPIC to the program's standard input as one line, and publish "
        "its output lines on --publish. TOPIC may contain +, # and {proplet}.",
        multiple=True,
    ),
    "stream__to": OptionSpec(
        "--publish TOPIC", "Publish each line that the program prints on TOPIC."
    ),
    "stream__readers": click.option(
        "--share",
        "stream__readers",
        flag_value=Readers.ONE.value,
        help="With --read on several devices: deliver each message to one device instead of all.",
    ),
    "stream__lines": click.option(
        "--json-lines",
        "stream__lines",
        flag_value=LineFormat.JSON.value,
        help='With --read: format lines as {"topic": …, "payload": …}.',
    ),
    "stream__session_expiry_s": OptionSpec(
        "--session-expiry SECONDS",
        "With --read '$local/…': time for which messages wait while the service is not running "
        "(600 by default).",
    ),
    "base64": click.option(
        "--base64",
        is_flag=True,
        help="Binary payloads: encode input lines and decode printed lines as base64. With "
        "--json-lines, encode only the payload of input lines.",
    ),
    "mounts": OptionSpec(
        "--dataset NAME[?]",
        "Dataset that the task reads at /data/NAME. A trailing ? makes it optional.",
        multiple=True,
    ),
    "limits__memory_mb": OptionSpec("--memory-mb", "Memory limit of the program, in MiB."),
    "memory_free_mb": OptionSpec(
        "--free-memory-mb", "Require a device with at least this much free memory, in MiB."
    ),
    "cores": OptionSpec("--cores", "Require a device with at least this many CPU cores."),
    "gpu": click.option(
        "--gpu", "gpu", flag_value=True, default=None, help="Require a device with a GPU."
    ),
    "limits__wall_s": OptionSpec(
        "--wall-s", "Kill the program after this many seconds.", "until the deadline"
    ),
    "deadline_s": OptionSpec(
        "--deadline",
        "Fail the task if it has not finished after this many seconds.",
        f"{_DEADLINE_S:g}; with --read {MAX_DEADLINE_S:g}",
    ),
    "priority": OptionSpec(
        "--priority", "Scheduling priority. Queued tasks with a higher one start first."
    ),
    "retries": OptionSpec(
        "--retries",
        "Retry transient failures up to this many times, after a delay and on another proplet if "
        "possible.",
    ),
    "restart": OptionSpec(
        "--restart",
        "Restart policy. With always, restart the program whenever it exits, even after a reboot, "
        "until the task is cancelled.",
    ),
    "health__interval_s": OptionSpec(
        "--health-interval",
        "Health check of a service: restart the program if it prints no line for this "
        "many seconds, several times in a row.",
    ),
    "health__program": OptionSpec(
        "--health-cmd program:NAME",
        "With --health-interval: run this program as the health check instead. Exit code 0 means "
        "healthy.",
    ),
    "health__retries": OptionSpec(
        "--health-retries", "Restart the program after this many consecutive failed checks."
    ),
    "health__start_period_s": OptionSpec(
        "--health-start-period", "Ignore failed checks for this many seconds after a start."
    ),
    "update": click.option(
        "--update",
        is_flag=True,
        help="Rolling update: replace the service with this --id, one device at a time. If the "
        "new version fails on one device, all are rolled back.",
    ),
    "update__at_once": OptionSpec(
        "--at-once", "With --update: update this many devices concurrently."
    ),
    "update__then_at_once": OptionSpec(
        "--then", "With --update: after one canary device succeeds, update this many at a time."
    ),
    "update__monitor_s": OptionSpec(
        "--monitor",
        "With --update: the seconds that the new version must stay healthy on a device before the "
        "next device is updated.",
    ),
}
# One option per field of a task request, plus `--file`.
request_options = combine_options(
    *field_options(TaskRequest, _ROWS),
    click.option(
        "--file",
        type=click.Path(path_type=Path),
        help="Read the request from this JSON file. Options override its fields.",
    ),
)


def build_task_request(
    file: Path | None, options: Mapping[str, Any], broker: Path | None = None
) -> TaskRequest:
    """Build a task request from a file and options. Options take precedence.

    Args:
        file: A JSON file with request fields.
        options: The command-line options.
        broker: The folder of the site's broker, whose CA signs a script given as the image.

    Raises:
        UsageError: If the request is invalid.
    """
    fields = {name: value for name, value in options.items() if name not in _NON_FIELD_OPTIONS}
    fields |= {
        "env": parse_key_values("--env", options["env"]),
        "inputs": [_input(n, s) for n, s in parse_key_values("--in", options["inputs"]).items()],
        "outputs": _outputs(options),
        "run_if": options.get("run_if") if options.get("after") else None,
        **_placement_fields(options),
        **_update_fields(options),
    }
    if fields.pop("base64", None):
        form = LineFormat.JSON_BASE64 if options.get("stream__lines") else LineFormat.BASE64
        fields["stream__lines"] = form.value
    given = merge_nested_options(fields, read_json(file) if file is not None else {})
    reject_misspelled_fields(given, TaskRequest.known_fields())  # Defaults would hide them.
    if any(value for name, value in fields.items() if name.startswith("stream__")):
        stream = given["stream"]
        needs_input = stream.get("readers") == Readers.ONE or "json" in str(stream.get("lines"))
        if "to" not in stream or (needs_input and "topics" not in stream):
            raise UsageError("a streaming task needs both --read and --publish")
        given.setdefault("deadline_s", MAX_DEADLINE_S)
    if "image" not in given:
        raise UsageError(
            "no image given: specify program:NAME for a command allowed with `roost program "
            "allow`, or the blob:operator/… reference that `roost image push` prints"
        )
    if broker is not None and (script := signed_script_inputs(given["image"], broker)):
        given |= {"image": PROGRAM_SCHEME + SCRIPT, "inputs": [*script, *given.get("inputs", ())]}
    name = require_id("task", given.setdefault("task_id", generate_id("t")))
    if options["outputs__sum__at_least"] is not None and not options["outputs"]:
        at_least, keep_s = options["outputs__sum__at_least"], options["outputs__keep_s"]
        given["outputs"] = [secure_sum_output_for_stdout(name, at_least, keep_s)]
    return parse_task(given)


def _placement_fields(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the request's placement fields. `--on` accepts both labels and names."""
    listed, labels = split_devices(options["places"])
    names = [require_id("proplet", name) for name in listed]
    several = options["count"] or options["proplets"]
    if options["count"] and options["proplets"]:
        raise UsageError("--count, --all and --online are mutually exclusive")
    if names and (several or labels):
        raise UsageError("--on NAME cannot be combined with labels, --all, --online or --count")
    if len(names) == 1:
        return {"proplet": names[0]}
    return {"proplets": names or several, "selector": parse_key_values("--on", labels)}


def _update_fields(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields that make the request a rolling update of a service, if it is one."""
    if not options["update"]:
        if any(options[f"update__{name}"] is not None for name in _UPDATE_OPTIONS):
            raise UsageError("--at-once, --then and --monitor need --update")
        return {}
    if not options["task_id"]:
        raise UsageError("--update needs --id: specify the service to replace")
    return {"update__id": generate_id("u"), "restart": Restart.ALWAYS.value}


def _outputs(options: Mapping[str, Any]) -> list[dict[str, Any]]:
    at_least = options["outputs__sum__at_least"]
    given = {"keep_s": options["outputs__keep_s"]}
    if at_least is not None:
        given["sum"] = {"at_least": at_least}
    return [
        {"file": name, "topic": topic, **given}
        for name, topic in parse_key_values("--out", options["outputs"]).items()
    ]


def _input(name: str, source: str) -> dict[str, str]:
    kind, colon, rest = source.partition(":")
    if colon and kind in {"topic", "blob"}:
        return {"name": name, kind: rest}
    try:
        content = Path(source).read_bytes()
    except OSError as error:
        raise UsageError(f"--in {name}={source}: {error.strerror}") from error
    return {"name": name, "base64": base64.b64encode(content).decode()}
