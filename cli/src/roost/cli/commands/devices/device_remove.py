"""`roost device remove`: revoke the access of a proplet or a phone."""

import os
import sys
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import click
from roost.cli.options import CommandContext, broker_folder_option, with_broker_options
from roost.cli.platform_guards import not_on_windows
from roost.client.errors import RoostError, UsageError
from roost.client.ids import require_id
from roost.protocol.task.topics import KEYS, PRESENCE, PROPLET_STATE, TELEMETRY
from roost.site.team_context import shared_site_login


@click.command("remove")
@click.argument("name")
@click.option(
    "--kind",
    type=click.Choice(["proplet", "phone"]),
    show_default="detected",
    help="Remove the device only if it is of this kind.",
)
@broker_folder_option
@partial(with_broker_options, logs_in=False)  # Revoking a proplet needs no operator.
def remove(call: CommandContext, name: str, kind: str | None, folder: Path | None) -> None:
    """Remove device NAME, or withdraw its invitation.

    This revokes its access, closes its connection and clears its retained messages. Its unfinished
    tasks fail, and the command names the experiments that used it. To remove a proplet, run this
    command on the broker's machine.
    """
    require_id("proplet" if kind == "proplet" else "device", name)
    if kind is None and folder is None:
        kind = _detect_kind(call, name)
    # With --folder, the state folder's broker may belong to another site.
    affected = _describe_experiments(call, name) if folder is None else []
    if kind == "phone":
        _remove_phone(call, name)
    else:
        _remove_proplet(call, name, folder)
    for text in affected:
        call.out.note(text)


def _describe_experiments(call: CommandContext, name: str) -> list[str]:
    """Explain the effect on each running experiment. A removal needs no running broker."""
    # ImportError: an installation for devices lacks NumPy.
    with suppress(RoostError, OSError, ImportError):
        from roost.client.experiment_control import describe_affected_experiments  # noqa: PLC0415

        with shared_site_login(call.state, call.broker), call.connect() as connection:
            return describe_affected_experiments(connection, name)
    return []


def _detect_kind(call: CommandContext, name: str) -> str:
    """Return `phone` or `proplet`. A local proplet needs neither a running broker nor a login.

    Raises:
        UsageError: If both kinds have the name, or a proplet would be removed from the wrong site.
    """
    is_other_site = call.broker is None and _variable_names_other_site(call)
    if call.broker is None and not is_other_site and _is_local_proplet(call, name):
        is_phone = False
        with suppress(RoostError, OSError):
            is_phone = _is_phone(call, name)
        if is_phone:
            raise UsageError(
                f"a proplet and a phone are both named {name}; add --kind proplet or --kind phone"
            )
        return "proplet"
    if _is_phone(call, name):
        return "phone"
    if is_other_site:
        raise UsageError(
            f"cannot remove the proplet {name} through ROOST_BROKER, which is not an address of "
            f"the site in {call.state.root}; run this command on the broker's machine, without "
            "that variable"
        )
    return "proplet"


def _is_phone(call: CommandContext, name: str) -> bool:
    """Return whether the bridge has enrolled or invited a phone of this name."""
    from roost.site.phone_invitations import get_phones_state, phone_ids  # noqa: PLC0415

    with shared_site_login(call.state, call.broker), call.connect() as connection:
        return name in phone_ids(get_phones_state(connection))


def _variable_names_other_site(call: CommandContext) -> bool:
    """Return whether the state folder has a broker, and ROOST_BROKER is none of its addresses."""
    url = os.environ.get("ROOST_BROKER")
    if not url or sys.platform == "win32":
        return False
    from roost.site.broker_folder import BrokerFolder  # noqa: PLC0415 - not on Windows

    broker = BrokerFolder(call.state.broker)
    if not broker.exists:
        return False
    site = broker.site()
    hosts = {host.lower() for host in (*site.names, "localhost", "127.0.0.1", "::1")}
    ports = {site.port, site.people_port, site.loopback_port} - {None}
    with suppress(ValueError):  # The URL is invalid.
        address = urlsplit(url)
        return address.hostname not in hosts or address.port not in ports
    return True


def _is_local_proplet(call: CommandContext, name: str) -> bool:
    """Return whether this machine's broker has enrolled or invited a proplet of this name."""
    if sys.platform == "win32":
        return False
    from roost.site.accounts.users import Role  # noqa: PLC0415
    from roost.site.broker_folder import BrokerFolder  # noqa: PLC0415 - not on Windows
    from roost.site.invitations import InvitationStore  # noqa: PLC0415

    broker = BrokerFolder(call.state.broker)
    if not broker.exists:
        return False
    invitations = InvitationStore(broker.paths.invites).pending(datetime.now(UTC))
    enrolled = broker.current_users().names_with_role(Role.DEVICE)
    return name in enrolled or any(invitation.name == name for invitation in invitations)


@not_on_windows
def _remove_proplet(call: CommandContext, name: str, folder: Path | None) -> None:
    from roost.site import device_admin  # noqa: PLC0415 - not on Windows
    from roost.site.broker_folder import BrokerFolder  # noqa: PLC0415

    broker = BrokerFolder(folder or call.state.broker)
    if folder is None and not broker.exists:
        _clear_retained(call, name)
        return
    if call.broker is not None:  # It may be another site's, with a proplet of the same name.
        raise UsageError(
            f"cannot remove the proplet {name} through --broker; run this command on the broker's "
            "machine, without --broker"
        )
    outcome = device_admin.revoke(broker, name)
    call.out.result({"proplet": name, "outcome": outcome.name.lower()}, f"{name}: {outcome.value}")


def _remove_phone(call: CommandContext, device: str) -> None:
    from roost.protocol.phone.messages import PhonesState, RevokePhone  # noqa: PLC0415
    from roost.protocol.phone.topics import PHONES, REVOKE  # noqa: PLC0415
    from roost.site.phone_invitations import get_phones_state, phone_ids  # noqa: PLC0415

    with shared_site_login(call.state, call.broker), call.connect() as connection:
        before = get_phones_state(connection)
        if device not in phone_ids(before):
            raise RoostError(
                f"unknown phone {device}; "
                f"run `roost device phone list{call.target_flags}` to see all"
            )
        was_phone = any(phone.device == device for phone in before.phones)
        connection.subscribe(PHONES.template)
        connection.publish(REVOKE.format(device=device), RevokePhone())
        connection.await_message(
            lambda received: device not in phone_ids(PhonesState.decode(received.payload)),
            call.timeout_s,
            f"the bridge did not revoke {device}",
        )
    message = f"revoked phone {device}" if was_phone else f"withdrew the invitation for {device}"
    call.out.result({"device": device, "revoked": True}, message)


def _clear_retained(call: CommandContext, name: str) -> None:
    """Clear a proplet's retained messages on a broker that has no credentials to revoke.

    Raises:
        UsageError: If the proplet is connected or unknown.
    """
    from roost.client.mqtt.retained_cleanup import clear_retained  # noqa: PLC0415
    from roost.client.state.queries import list_proplets  # noqa: PLC0415

    with call.connect() as connection:
        proplet = next((known for known in list_proplets(connection) if known.name == name), None)
        if proplet is None:
            raise UsageError(f"unknown proplet {name}; run `roost device list` to see all proplets")
        if proplet.online:
            raise UsageError(
                f"{name} is connected, and this broker does not require passwords; stop the "
                "proplet or its site first, then revoke it"
            )
        clear_retained(
            connection, [topic.format(proplet_id=name) for topic in (PRESENCE, TELEMETRY, KEYS)]
        )
        # The manager also clears its record, but perhaps only after the next command has read it.
        with suppress(RoostError):  # An external broker's ACL may reserve the topic for it.
            clear_retained(connection, [PROPLET_STATE.format(proplet_id=name)])
    call.out.result(
        {"proplet": name, "outcome": "forgotten"}, f"{name}: cleared its retained messages"
    )
