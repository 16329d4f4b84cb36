"""Reading and extending a proplet's `mounts.toml` (rules GUEST-040 and following).

Existing lines are preserved, except for a budget's values, a partner's outdated fingerprint and
entries that are replaced. New entries are appended, and the file is replaced atomically so
that a proplet never reads a partial one.
"""

import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, replace
from pathlib import Path

from roost.chassis.files import write_atomic
from roost.chassis.toml import parse_toml
from roost.chassis.transfer.blobs import file_sha256
from roost.client.errors import UsageError
from roost.client_wasm import guest_digest, released_guests
from roost.proplet.core.data_grants import (
    ANY,
    DataAccessGrant,
    InvalidRulesError,
    PrivacyBudgetLimit,
    privacy_budgets_by_mount,
    read_grants,
)
from roost.protocol.task.owner_policy import partner_name
from roost.protocol.task.presence import image_reader_id
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.site.device.decision_history import Setting, Settings, record_change
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.toml_editing import Table, append_table, edit_toml, format_toml, set_table
from roost.wire.topic_syntax import covers

TRAINING_TOPICS = ("fl/#", "outputs/sum-server/+", "blobs/#")
_DIGEST = re.compile(r"(?:sha256:|blob:[A-Za-z0-9._-]+/)([0-9a-f]{64})")


def image_name_in_rules(image: str) -> str:
    """Return an image's name in the rules file: `sha256:…`, `program:NAME`, or `*` for any.

    Raises:
        UsageError: If the reference does not pin the content (a tag, for example), or names an
            unreadable file.
    """
    if image in (ANY, "any"):
        return ANY
    if image.startswith(PROGRAM_SCHEME):
        return image_reader_id(image) or image
    match = _DIGEST.fullmatch(image)
    if match is not None:
        return f"sha256:{match[1]}"
    if image.startswith("sha256:"):
        raise UsageError(
            f"the digest {image} needs all 64 lowercase hexadecimal digits; for a project, "
            "`roost program review NAME` shows them"
        )
    if image.startswith("oci://"):
        raise UsageError(
            f"the content of {image} can change: specify the Wasm file's digest (sha256:…), which "
            "is also shown when a proplet rejects the task"
        )
    try:
        return f"sha256:{file_sha256(Path(image))}"
    except OSError as error:
        raise UsageError(
            f"cannot read {image}: {error.strerror}; specify sha256:…, blob:…, program:…, a Wasm "
            "file, or any"
        ) from error


def read_rules(file: Path) -> tuple[DataAccessGrant, ...]:
    """Return the access grants in a `mounts.toml` file, or none if the file does not exist.

    Raises:
        UsageError: If the file is invalid or unreadable.
    """
    try:
        return read_grants(str(file), file.read_bytes())
    except FileNotFoundError:
        return ()
    except OSError as error:
        raise UsageError(f"cannot read {file}: {error.strerror}") from error
    except InvalidRulesError as error:
        raise UsageError(
            f"{error}; fix the file by hand: no proplet starts until it is valid"
        ) from error


def state_dir_of_rules_file(file: Path) -> Path:
    """Return the state folder of the proplet that owns a rules file, in the standard layout."""
    return file.absolute().parent.parent / "state"


def select_training_terms(entries: Sequence[DataAccessGrant]) -> list[DataAccessGrant]:
    """Return the entries that another program needs to have a mount's terms for training.

    These are the current training guest's entries, or else those of all released guests, of which
    the strictest binds. A proplet combines topics and reports instead, so they are limited to
    those of the newest guest that has an entry.
    """
    # Stored: 0.5.0, whose owners' terms name only released guests.
    guests = [guest_digest(), *map(file_sha256, released_guests())]
    by_guest = ([entry for entry in entries if guest in entry.images] for guest in guests)
    newest = next(filter(None, by_guest), [])
    if not newest or guest_digest() in newest[0].images:
        return newest
    topics = [topic for entry in newest for topic in entry.topics]
    return [
        replace(
            entry,
            topics=tuple(t for t in entry.topics if any(covers(wide, t) for wide in topics)),
            reports=entry.reports and any(own.reports for own in newest),
        )
        for entry in entries
        if not entry.images.isdisjoint(guests)
    ]


def extend_grants_to_images(file: Path, mount: str, images: list[str]) -> bool:
    """Allow images to read a mount on its terms for training.

    Returns:
        Whether an entry was added.

    Raises:
        UsageError: If no training guest may read the mount, or the file has errors.
    """
    grants = select_training_terms([grant for grant in read_rules(file) if grant.mount == mount])
    if not grants:
        raise UsageError(
            f"{file} does not allow any training guest to read {mount!r}, so there is nothing to "
            "renew; omit --renew and specify the terms, such as --topic"
        )
    return copy_grants(file, grants, images)


def copy_grants(file: Path, grants: Sequence[DataAccessGrant], images: list[str]) -> bool:
    """Give images the terms of existing grants, and return whether an entry was added.

    All entries are written at once, because a running proplet would apply one without the
    limits of the others.
    """
    with lock_for_edit(file) as target:
        before = read_rules(file)
        copies = _new_copies(grants, images, before)
        if copies:
            _write_edit(file, target, before, lambda document: _append_entries(document, copies))
    return bool(copies)


def _new_copies(
    grants: Sequence[DataAccessGrant], images: list[str], existing: Sequence[DataAccessGrant]
) -> list[dict[str, object]]:
    """Return the keys of entries that give images the terms of grants, except existing ones."""
    known, copies = [replace(grant, budget=None) for grant in existing], []
    for grant in grants:
        values = _present_keys(
            mount=grant.mount, images=images, topics=list(grant.topics),
            reports=grant.reports or None, sum_of=grant.sum_of, numbers=grant.numbers,
            partners=list(grant.partners) or None,
            requesters=None if grant.requesters is None else list(grant.requesters),
            settings=grant.settings,
        )  # fmt: skip
        if (entry := _parse_entry(values)) not in known:
            known.append(entry)
            copies.append(values)
    return copies


def _present_keys(**keys: object) -> dict[str, object]:
    return {name: value for name, value in keys.items() if value is not None}


def _parse_entry(values: Mapping[str, object]) -> DataAccessGrant:
    (entry,) = _parse("the new entry", format_toml({"allow": [values]}))
    return entry


def _write_edit(
    file: Path, target: Path, before: Sequence[DataAccessGrant], change: Callable[[Table], None]
) -> None:
    """Apply a change to a locked rules file, and record it in the owner's history."""
    new = edit_toml(file, change)
    if _parse(str(file), new) != before:  # A new entry may conflict with others.
        record_change(target, read_settings(target), _describe_terms(new))
        try:
            write_atomic(target, new)
        except OSError as error:
            raise UsageError(f"cannot write {file}: {error.strerror}") from error


def add_grant(  # noqa: PLR0913 - one for each key of an entry
    file: Path,
    mount: str,
    images: list[str],
    topics: list[str],
    *,
    reports: bool,
    sum_of: int | None = None,
    numbers: int | None = None,
    budget: PrivacyBudgetLimit | None = None,
    partners: Sequence[str] = (),
    settings: Mapping[str, object] | None = None,
    requesters: Sequence[str] | None = None,
    replaces: Callable[[DataAccessGrant], bool] = lambda _grant: False,
    replaces_requesters: bool = False,
    renews: Callable[[DataAccessGrant], bool] = lambda _grant: False,
) -> DataAccessGrant | None:
    """Add an access grant to a `mounts.toml` file, and set the mount's privacy budget if given.

    Entries for which `replaces` is true are removed. A device has one key, so the fingerprints in
    `partners` also replace any others for the same devices throughout the file. With
    `replaces_requesters`, `requesters` also applies to the other entries for just these images.
    Entries for which `renews` is true are copied for the first image in the same write, because
    a running proplet would apply either entry without the other's limits.

    Returns:
        The new entry, or None if the file already had it.

    Raises:
        UsageError: If the file or the new entry is invalid, or the file cannot be written.
    """
    values = _present_keys(
        mount=mount, images=images, topics=topics, reports=reports or None, sum_of=sum_of,
        numbers=numbers, partners=list(partners) or None,
        requesters=None if requesters is None else list(requesters), settings=settings,
    )  # fmt: skip
    with lock_for_edit(file) as target:
        grants = read_rules(file)
        entry = _parse_entry(values)
        old_budget = privacy_budgets_by_mount(grants).get(mount)
        stored = entry if old_budget is None else entry.with_budget(old_budget)

        def change(document: Table) -> None:
            tables = document.get("allow", [])
            for table, grant in zip(tables, grants, strict=False):
                _update_fingerprints(table, partners)
                if replaces_requesters and grant.mount == mount and grant.images <= entry.images:
                    set_table(table, {**table, "requesters": values["requesters"]})
            copies = [
                {**table, "images": images[:1]}
                for table, grant in zip(tables, grants, strict=False)
                if renews(grant)
            ]
            outdated = [
                n for n in range(len(tables)) if replaces(grants[n]) and grants[n] != stored
            ]
            if stored not in grants and values not in list(tables):
                _add(document, values, outdated.pop() if outdated else None)
            for index in reversed(outdated):
                if tables[index] != values:
                    del tables[index]
            _append_entries(document, copies)
            if budget is not None:
                _set_budget(document, mount, budget)

        _write_edit(file, target, grants, change)
    return None if stored in grants else entry


def read_settings(file: Path) -> Settings:
    """Return each dataset's terms, for the history. Raise `UsageError` if the file is invalid."""
    return _describe_terms(file.read_bytes()) if read_rules(file) else {}


def parse_recorded_terms(mount: str, details: str) -> tuple[DataAccessGrant, ...]:
    """Return the entries in the `details` of a history's terms, or none if they are invalid."""
    try:
        document = {
            section: [{"mount": mount, **table} for table in tables]
            for section, tables in json.loads(details).items()
        }
        return read_grants("the history", format_toml(document))
    except (ValueError, TypeError, AttributeError):
        return ()


def _describe_terms(content: bytes) -> Settings:
    terms: dict[str, dict[str, list[object]]] = {}
    for section, tables in parse_toml(content.decode("utf-8-sig")).items():
        for table in tables:
            values = {key: value for key, value in table.items() if key != "mount"}
            terms.setdefault(table["mount"], {}).setdefault(section, []).append(values)
    return {name: Setting("terms", "set", name, values) for name, values in terms.items()}


def _parse(name: str, content: bytes) -> tuple[DataAccessGrant, ...]:
    try:
        return read_grants(name, content)
    except InvalidRulesError as error:
        raise UsageError(str(error)) from error


def _append_entries(document: Table, entries: Sequence[Mapping[str, object]]) -> None:
    for entry in entries:
        append_table(document, "allow", entry)


def _add(document: Table, values: Mapping[str, object], replaced: int | None) -> None:
    if replaced is None:
        append_table(document, "allow", values)
    else:
        set_table(document["allow"][replaced], values)


def _update_fingerprints(table: Table, partners: Sequence[str]) -> None:
    current = {partner_name(partner): partner for partner in partners}
    for index, partner in enumerate(table.get("partners", ())):
        table["partners"][index] = current.get(partner_name(partner), partner)


def _set_budget(document: Table, mount: str, budget: PrivacyBudgetLimit) -> None:
    values = {"mount": mount, **asdict(budget)}
    for table in document.get("budget", ()):
        if table["mount"] == mount:
            set_table(table, values)
            return
    append_table(document, "budget", values)
