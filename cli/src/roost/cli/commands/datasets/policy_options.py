"""Options and checks of the commands that edit a device owner's policy."""

import math
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import wraps
from pathlib import Path
from typing import Any

import click
from roost.chassis.installed_purposes import load_purposes
from roost.cli.device.policy_descriptions import (
    describe_column_gap,
    describe_exemption,
    describe_lost_access,
    describe_partner_exemption,
    describe_replaced_thresholds,
    describe_requester_exemption,
    exempt_programs,
    format_image,
    list_shown_grants,
    programs_without_partners,
    programs_without_requesters,
)
from roost.cli.device_options import dir_option
from roost.cli.options import CommandContext
from roost.client.errors import UsageError
from roost.client_wasm import STATISTICS
from roost.proplet.adapters.data.privacy_ledgers import PrivacyLedgerStore
from roost.proplet.core.data_grants import (
    MAX_DELTA,
    MAX_EPSILON,
    MIN_DELTA,
    MIN_EPSILON,
    PrivacyBudgetLimit,
    privacy_budgets_by_mount,
)
from roost.proplet.core.effective_terms import DatasetTerms, TermsKind
from roost.proplet.file_names import PROGRAMS_FILE_NAME
from roost.protocol.task.owner_policy import PARTNER_PATTERN, partner_name
from roost.protocol.task.privacy_budgets import format_epsilon
from roost.site.device import local_proplets, mount_rules
from roost.site.device.local_proplets import LocalProplet
from roost.wire.notes import NoteLike

DEFAULT_DELTA = 1e-5

partner_option = click.option(
    "--partner",
    "partners",
    multiple=True,
    metavar="NAME:FINGERPRINT",
    help="Device that must be in every secure sum with this one, as `roost data fingerprint` "
    "prints it there. Its owner must name this device too. Can be repeated or comma-separated.",
)
epsilon_option = click.option(
    "--epsilon",
    type=click.FloatRange(MIN_EPSILON, MAX_EPSILON),
    help="Set or change the dataset's differential privacy budget, which bounds what all tasks "
    "together reveal about any one row, or person in a table imported with --id. It applies to "
    "every program, and programs that add no noise are rejected.",
)
delta_option = click.option(
    "--delta",
    type=click.FloatRange(MIN_DELTA, MAX_DELTA),
    show_default=f"unchanged, else {DEFAULT_DELTA:g}",
    help="With --epsilon, the probability that the bound fails. Keep it below 1 / rows.",
)
requester_option = click.option(
    "--requester",
    "requesters",
    multiple=True,
    metavar="USERS",
    show_default="anyone",
    help="Users who may send these requests, comma-separated. Replaces an earlier list.",
)
_file_option = click.option(
    "--file",
    type=click.Path(path_type=Path),
    help="Data rules file of a proplet that has not enrolled, instead of --on.",
)


def file_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add `--file` and `--dir`, and pass the rules file that either selects as `file`."""

    @wraps(command)
    def with_rules_file(*args: Any, folder: Path | None, file: Path | None, **options: Any) -> Any:
        if folder is not None:
            if file is not None or options.get("proplet") is not None:
                raise UsageError("specify only one of --dir, --on and --file")
            device = local_proplets.require_enrolled_device(folder)
            file = device.rules
            if "proplet_state" in options:
                options["proplet_state"] = options["proplet_state"] or device.state
        return command(*args, file=file, **options)

    return dir_option(_file_option(with_rules_file))


def split_names(option: str, values: Sequence[str]) -> list[str] | None:
    """Return the distinct names in an option's comma-separated values; None if it is absent.

    Raises:
        UsageError: If a name is empty.
    """
    names = [name.strip() for value in values for name in value.split(",")]
    if not all(names):
        raise UsageError(f"{option} has an empty name: {','.join(values)!r:.200}")
    return list(dict.fromkeys(names)) or None


def select_rules_file(call: CommandContext, proplet: str | None, file: Path | None) -> Path:
    """Return the data rules file that `--on` or `--file` selects, or else this device's.

    Raises:
        UsageError: If the options select no file, or both are given.
    """
    if (
        proplet is None
        and file is None
        and (device := local_proplets.read_enrolled_device(call.state.device_dir))
    ):
        return device.rules
    if proplet is None and file is None:
        raise UsageError("specify exactly one of --dir and --on")
    if proplet is not None and file is not None:
        raise UsageError("specify exactly one of --dir, --on and --file")
    return file or local_proplets.get_local_proplet(call.state, proplet or "").rules


def parse_partners(call: CommandContext, rules_file: Path, values: Sequence[str]) -> list[str]:
    """Return the partners that `--partner` names, without the device that reads `rules_file`.

    Raises:
        UsageError: If one is malformed or has two fingerprints, or there is no other device.
    """
    partners: dict[str, str] = {}
    for partner in " ".join(values).replace(",", " ").split():
        if re.fullmatch(PARTNER_PATTERN, partner) is None:
            raise UsageError(
                f"--partner must be NAME:FINGERPRINT, got {partner!r:.120}; the partner's owner "
                "gets it by running `roost data fingerprint` on that device"
            )
        if partners.setdefault(partner_name(partner), partner) != partner:
            raise UsageError(f"--partner gives {partner_name(partner)} two different fingerprints")
    for local in local_proplets.find_local_proplets(call.state, rules_file.parent):
        if local.rules.resolve() == rules_file.resolve():
            partners.pop(local.name, None)
    if values and not partners:
        raise UsageError("--partner must name at least one device other than this one")
    return sorted(partners.values())


def find_proplet(call: CommandContext, name: str | None, rules_file: Path) -> LocalProplet:
    """Return the proplet that reads a rules file, or else a stand-in with the standard layout."""
    if name is not None:
        return local_proplets.get_local_proplet(call.state, name)
    for local in local_proplets.find_local_proplets(call.state, rules_file.parent):
        if local.rules.resolve() == rules_file.resolve():
            return replace(local, rules=rules_file)
    state, data = mount_rules.state_dir_of_rules_file(rules_file), rules_file.parent
    return LocalProplet(str(rules_file), state, rules_file, (data / PROGRAMS_FILE_NAME,), data)


def read_terms(
    call: CommandContext, proplet: str | None, rules_file: Path, mount: str
) -> DatasetTerms:
    """Return the terms in force on a dataset of the proplet that reads a rules file."""
    return mount_rules.read_terms(find_proplet(call, proplet, rules_file), mount)


def report_terms(
    call: CommandContext,
    proplet: str | None,
    rules_file: Path,
    before: DatasetTerms,
    result: Mapping[str, Any],
    summary: str,
    notes: Sequence[NoteLike],
) -> None:
    """Report a dataset's new terms and their gaps, and open its budget's ledger."""
    mount = before.dataset
    lost = describe_lost_access(before, read_terms(call, proplet, rules_file, mount))
    warning = local_proplets.unused_rules_file_warning(call.state, rules_file)
    call.out.result(
        {**result, "file": str(rules_file), "in_force": warning is None},
        f"not in force: {summary}" if warning else summary,
    )
    for note in filter(None, (warning, *notes, lost)):
        call.out.note(note)
    if limit := privacy_budgets_by_mount(mount_rules.read_rules(rules_file)).get(mount):
        _init_ledger(call, rules_file, mount, limit, is_local_proplet=proplet is not None)
    warn_of_gaps(call, proplet, rules_file, mount)


def owner_flags(proplet: str | None, rules_file: Path) -> tuple[str, str]:
    """Return the option and the value that select this rules file in a follow-up command."""
    if proplet:
        return "--on", proplet
    folder = rules_file.parent.parent
    device = local_proplets.read_enrolled_device(folder)
    if device is not None and device.rules.resolve() == rules_file.resolve():
        return "--dir", str(folder)
    return "--file", str(rules_file)


def warn_of_gaps(call: CommandContext, proplet: str | None, rules_file: Path, mount: str) -> None:
    """Warn of exemptions from a mount's sum rule, partners or thresholds, and of missing data."""
    terms = read_terms(call, proplet, rules_file, mount)
    grants = list_shown_grants(terms) if terms.kind is TermsKind.OWN else []
    device, owner = (
        proplet or "this device",
        (*owner_flags(proplet, rules_file), "--dataset", mount),
    )

    def describe_fix(image: str, *option: str) -> str:
        served = {purpose.name for purpose in load_purposes().served_by(image)}
        selector = () if served else ("--image", format_image(image))
        noun = "stats" if STATISTICS in served else "data"
        command = shlex.join(("roost", noun, "allow", *owner, *selector, *option))
        return f"To restrict it too, run `{command}`"

    for image in exempt_programs(grants, mount):
        fix = describe_fix(image, "--sum-of", str(max(grant.sum_of or 0 for grant in grants)))
        call.out.note(f"{describe_exemption(image, mount, device)}. {fix}")
    partners = {partner for grant in grants for partner in grant.partners}
    for image in programs_without_partners(grants, mount):
        fix = describe_fix(image, "--partner", ",".join(sorted(partners)))
        call.out.note(f"{describe_partner_exemption(image, mount, device)}. {fix}")
    if gap := describe_column_gap(grants, mount):
        call.out.note(gap)
    users = ",".join(sorted({user for grant in grants for user in grant.requesters or ()}))
    for image in programs_without_requesters(grants, mount):
        fix = describe_fix(image, "--requester", users or "USER")
        call.out.warn(f"{describe_requester_exemption(image, mount)}. {fix}")
    if warning := describe_replaced_thresholds(grants, mount):
        call.out.note(warning)
    if not rules_file.parent.joinpath(mount).is_dir():
        call.out.note(f"there is no data in {rules_file.parent / mount} yet")


def resolve_budget(
    current: PrivacyBudgetLimit | None, epsilon: float | None, delta: float | None
) -> PrivacyBudgetLimit | None:
    """Return the mount's new privacy budget, or its current one if `epsilon` is None.

    Raises:
        UsageError: If `delta` is given without `epsilon`, or either is NaN.
    """
    if epsilon is None:
        if delta is not None:
            raise UsageError("--delta needs --epsilon")
        return current
    limit = PrivacyBudgetLimit(
        epsilon, delta or (DEFAULT_DELTA if current is None else current.delta)
    )
    if math.isnan(limit.epsilon + limit.delta):
        raise UsageError("--epsilon and --delta must be numbers")
    return limit


def _init_ledger(
    call: CommandContext,
    rules_file: Path,
    mount: str,
    limit: PrivacyBudgetLimit,
    *,
    is_local_proplet: bool,
) -> None:
    """Create the privacy budget ledger so that backups include it; report earlier spending."""
    state = mount_rules.state_dir_of_rules_file(rules_file)
    if is_local_proplet or (state / "state.sqlite").exists():
        status = PrivacyLedgerStore(state).budget(mount, limit)
        if status.problem is not None:
            call.out.note(f"{mount!r}: {status.problem}; see `roost data budget`")
        elif status.spent:
            call.out.note(f"epsilon {format_epsilon(status.spent)} of that budget is already spent")
