"""`roost device label`: show, set and remove a proplet's labels from the server."""

import click
from roost.cli.device_options import split_devices
from roost.cli.options import CommandContext, parse_key_values, with_broker_options
from roost.client.errors import UsageError
from roost.client.labels import label_proplet, require_proplet
from roost.client.state.entities import Proplet


@click.command("label")
@click.argument("name")
@click.argument("pairs", nargs=-1, metavar="[KEY=VALUE]...")
@click.option(
    "--remove", multiple=True, metavar="KEY", help="Remove an operator label. Can be repeated."
)
@with_broker_options
def label(call: CommandContext, name: str, pairs: tuple[str, ...], remove: tuple[str, ...]) -> None:
    """Set, remove or show the labels of proplet NAME.

    The manager stores these operator labels, so the proplet may be offline. They affect only which
    proplets a selector matches. If the owner has set the same KEY on the device, the operator's
    value applies until it is removed. Only administrators can change labels.
    """
    words, labels = split_devices(pairs)
    if words:
        raise UsageError(
            f"a label must be KEY=VALUE, got {words[0]!r}; to remove one, use --remove KEY"
        )
    wanted = parse_key_values("a label", labels)
    with call.connect() as connection:
        if wanted or remove:
            device = label_proplet(connection, name, wanted, remove, call.timeout_s)
        else:
            device = require_proplet(connection, name)
    call.out.table(
        ("label", "value", "set_by", "owner_value"),
        [_describe_label(device, key) for key in sorted(device.labels)],
        empty=f"{name} has no labels; add one with `roost device label {name} KEY=VALUE`",
    )
    for key, value in wanted.items():
        if (own := device.owner_labels.get(key, value)) != value:
            call.out.note(
                f"{key}={value} overrides the owner's {key}={own}, which applies again after "
                f"`roost device label {name} --remove {key}`"
            )


def _describe_label(device: Proplet, key: str) -> dict[str, object]:
    return {
        "label": key,
        "value": device.labels[key],
        "set_by": "operator" if key in device.operator_labels else "owner",
        "owner_value": device.owner_labels.get(key),
    }
