"""The commands that move a model's production alias, protect it and show its history."""

import click
from roost.cli.model_selection import ModelSelection, model_argument, model_name_argument
from roost.cli.options import CommandContext, with_broker_options
from roost.client.errors import UsageError
from roost.client.model_storage import find_version_to_promote, promote_version, protect_model
from roost.client.state.production import list_serving_devices, promotion_history
from roost.client.state.queries import model_index
from roost.client.state.serving_status import ServingDevice
from roost.wire.name_lists import abbreviate_names

_MAX_MESSAGES = 10


@click.command("promote")
@model_argument
@click.option("--reason", help="Explanation for the audit log and the promotion history.")
@with_broker_options
def promote(call: CommandContext, model: ModelSelection, reason: str | None) -> None:
    """Put a model version in production.

    Moves the model's `production` alias to VERSION: a number, `latest` (the default) or `best`. To
    undo a promotion, promote the earlier version. No version is created, and `latest` does not
    change.
    """
    if model == ModelSelection():
        raise UsageError("specify what to promote, as in `roost model promote NAME@best`")
    with call.connect() as connection:
        name = model.name_to_write(model_index(connection))
        chosen = find_version_to_promote(connection, name, model.which)
        promote_version(connection, chosen, reason, call.timeout_s)
    call.out.result(chosen.model_dump(mode="json"), f"{chosen.topic} is in production")


@click.command("protect")
@model_name_argument
@with_broker_options
def protect(call: CommandContext, model: ModelSelection) -> None:
    """Let only administrators and operators change what is in production.

    Analysts can still train the model. Their new versions are proposals, which the experiments of
    administrators and operators ignore until one of them promotes the proposal.
    """
    name = _set_protection(call, model, is_enabled=True)
    text = f"{name} is protected: only administrators and operators can promote its versions"
    call.out.result({"model": name, "protected": True}, text)


@click.command("unprotect")
@model_name_argument
@with_broker_options
def unprotect(call: CommandContext, model: ModelSelection) -> None:
    """Let analysts promote a protected model again.

    Their proposals become ordinary versions.
    """
    name = _set_protection(call, model, is_enabled=False)
    call.out.result({"model": name, "protected": False}, f"{name} is no longer protected")


def _set_protection(call: CommandContext, model: ModelSelection, *, is_enabled: bool) -> str:
    """Send the request, and return the model's name."""
    model.require_version(None, "protection applies to the whole model; give only its name")
    with call.connect() as connection:
        name = model.name_to_write(model_index(connection))
        protect_model(connection, name, call.timeout_s, is_enabled=is_enabled)
    return name


@click.command("promotions")
@model_name_argument
@with_broker_options
def promotions(call: CommandContext, model: ModelSelection) -> None:
    """List a model's recent promotions, and where each version is served."""
    model.require_version(None, "promotions belong to the whole model; give only its name")
    with call.connect() as connection:
        name = model.name_to_read(model_index(connection), call.out.note)
        history = promotion_history(connection, name)
        devices = list_serving_devices(connection, name)
    rows = [
        {**move.model_dump(mode="json"), "why": move.describe(), "serving": ""} for move in history
    ]
    for version, row in {row["version"]: row for row in rows}.items():
        if names := [
            _label(item) for item in devices if item.version == version and not item.fault
        ]:
            row["serving"] = abbreviate_names(names)
    call.out.table(
        ("time", "version", "previous", "serving", "why"),
        rows,
        empty=f"no version of {name} is in production; see `roost model promote --help`",
    )
    for reason in sorted({item.rollback for item in devices if item.rollback}):
        call.out.warn(f"the devices rolled back their last update: {reason}")
    for message in sorted(set(filter(None, map(_warning, devices))))[:_MAX_MESSAGES]:
        names = [item.device for item in devices if _warning(item) == message]
        call.out.warn(f"{abbreviate_names(names)}: {message}")


def _warning(item: ServingDevice) -> str | None:
    if item.fault is None:
        return item.message
    return f"{item.message}; not serving ({item.fault})" if item.message else item.fault


def _label(item: ServingDevice) -> str:
    if not item.is_online:
        return f"{item.device} (offline)"
    return item.device + ("" if item.next_version is None else f" (next: {item.next_version})")
