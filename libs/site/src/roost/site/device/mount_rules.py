"""Reading and editing a proplet's `mounts.toml` (rules GUEST-040 and following).

The lines of unchanged entries are preserved. Each edit replaces the file atomically, because a
running proplet would apply one new entry without the limits of the others.
"""

import json
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, replace
from pathlib import Path

from roost.chassis.files import write_atomic
from roost.chassis.installed_purposes import load_purposes
from roost.chassis.toml import parse_toml
from roost.chassis.transfer.blobs import file_sha256
from roost.client.errors import UsageError
from roost.proplet.core.data_grants import (
    ANY,
    DataAccessGrant,
    InvalidRulesError,
    PrivacyBudgetLimit,
    read_grants,
)
from roost.proplet.core.effective_terms import DatasetTerms, effective_terms
from roost.protocol.task.owner_policy import partner_name
from roost.protocol.task.presence import image_reader_id
from roost.protocol.task.runtimes import PROGRAM_SCHEME
from roost.site.device.decision_history import Setting, Settings, record_change
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.local_proplets import LocalProplet
from roost.site.device.site_trust import trusts_site
from roost.site.device.term_entries import (
    Entries,
    drop_defaults,
    keep_defaults,
    raise_levels,
    readers_named_by,
    remove_readers,
)
from roost.site.device.toml_editing import Table, append_table, edit_toml, format_toml, set_table
from roost.wire.purposes import is_reserved_image, parse_purpose_image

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
    if is_reserved_image(image):
        raise UsageError(f"{image} is reserved for a purpose, and cannot name a program")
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


def read_entries(file: Path, dataset: str) -> list[DataAccessGrant]:
    """Return one dataset's entries as they are stored. Raise `UsageError` like `read_rules`."""
    return [entry for entry in read_rules(file) if entry.mount == dataset]


def read_terms(proplet: LocalProplet, dataset: str) -> DatasetTerms:
    """Return the terms in force on a dataset. Raise `UsageError` like `read_rules`."""
    entries = read_rules(proplet.rules)
    return effective_terms(entries, dataset, load_purposes(), trusts_site=trusts_site(proplet))


def copy_grants(file: Path, grants: Entries, images: list[str]) -> bool:
    """Give images the terms of existing grants, and return whether an entry was added.

    A dataset that has the default terms retains them.
    """
    readers = frozenset(image.removeprefix("sha256:") for image in images)

    def plan(dataset: str, entries: Entries) -> Entries:
        copies = [replace(grant, images=readers) for grant in grants if grant.mount == dataset]
        return keep_defaults(dataset, entries, [*entries, *copies])

    return edit_terms(file, dict.fromkeys(grant.mount for grant in grants), plan)


def _format_entry(entry: DataAccessGrant) -> dict[str, object]:
    images = [i if i == ANY or ":" in i else f"sha256:{i}" for i in sorted(entry.images)]
    return _present_keys(
        mount=entry.mount, images=images, topics=list(entry.topics), reports=entry.reports or None,
        sum_of=entry.sum_of, numbers=entry.numbers, partners=list(entry.partners) or None,
        requesters=None if entry.requesters is None else list(entry.requesters),
        settings=entry.settings,
    )  # fmt: skip


def _present_keys(**keys: object) -> dict[str, object]:
    return {name: value for name, value in keys.items() if value is not None}


def _parse_entry(values: Mapping[str, object]) -> DataAccessGrant:
    (entry,) = _parse("the new entry", format_toml({"allow": [values]}))
    return entry


def edit_terms(
    file: Path,
    datasets: Iterable[str],
    plan: Callable[[str, Entries], Entries],
    *,
    budget: PrivacyBudgetLimit | None = None,
    partners: Sequence[str] = (),
) -> bool:
    """Replace datasets' entries in one write, which the owner's history records.

    Args:
        file: The rules file.
        datasets: The names of the datasets.
        plan: Maps a dataset's name and entries to its new entries. It runs while the file is
            locked, so that it cannot undo another command's change.
        budget: The datasets' new privacy budget, or None to leave their budgets unchanged.
        partners: Fingerprints that replace any others for the same devices throughout the file,
            because a device has one key.

    Returns:
        Whether an entry changed.

    Raises:
        UsageError: If the file or a new entry is invalid, or the file cannot be written.
    """
    with lock_for_edit(file) as target:
        before = read_rules(file)
        stored = [_update_fingerprints(entry, partners) for entry in before]
        planned = {
            name: _normalize(plan(name, entries), entries)
            for name in datasets
            for entries in [[entry for entry in stored if entry.mount == name]]
        }

        def change(document: Table) -> None:
            tables = document.get("allow", [])
            for table, old, new in zip(tables, before, stored, strict=False):
                if old != new:
                    set_table(table, {**table, "partners": list(new.partners)})
            _replace_tables(document, stored[: len(tables)], planned)
            if budget is not None:
                for name in planned:
                    _set_budget(document, name, budget)

        content = edit_toml(file, change)
        after = _parse(str(file), content)  # A new entry may conflict with others.
        if after != before:
            record_change(target, read_settings(target), _describe_terms(content))
            try:
                write_atomic(target, content)
            except OSError as error:
                raise UsageError(f"cannot write {file}: {error.strerror}") from error
    return [*map(_format_entry, after)] != [*map(_format_entry, before)]


def _normalize(planned: Entries, earlier: Entries) -> list[DataAccessGrant]:
    """Validate entries, and return the distinct ones as `read_rules` would return them."""
    budget = earlier[0].budget if earlier else None
    entries = (_parse_entry(_format_entry(entry)) for entry in planned)
    return list(dict.fromkeys(entry.with_budget(budget) if budget else entry for entry in entries))


def _replace_tables(document: Table, stored: Entries, planned: Mapping[str, Entries]) -> None:
    """Write changed entries over the tables of removed ones, so that comments stay in place."""
    removed = []
    for name, entries in planned.items():
        free = [n for n, old in enumerate(stored) if old.mount == name and old not in entries]
        for entry in entries:
            if entry in stored:
                continue
            if free:
                set_table(document["allow"][free.pop(0)], _format_entry(entry))
            else:
                append_table(document, "allow", _format_entry(entry))
        removed += free
    for index in sorted(removed, reverse=True):
        del document["allow"][index]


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
    reset: bool = False,
) -> bool:
    """Add an entry to a dataset's own terms, and set the dataset's privacy budget if given.

    The purposes among `images` are raised to this release's level in the other entries too, and
    `requesters` also applies to the other entries for just these images. With `reset`, the images
    lose their earlier entries.

    Returns:
        Whether an entry changed.

    Raises:
        UsageError: If the file or the new entry is invalid, or the file cannot be written.
    """
    values = _present_keys(
        mount=mount, images=images, topics=topics, reports=reports or None, sum_of=sum_of,
        numbers=numbers, partners=list(partners) or None,
        requesters=None if requesters is None else list(requesters), settings=settings,
    )  # fmt: skip
    entry = _parse_entry(values)

    def plan(_dataset: str, entries: Entries) -> Entries:
        # An entry without readers and conditions only kept the dataset closed.
        others = [e for e in drop_defaults(entries) if e.images or e.sum_of or e.is_announced]
        if reset:
            others = remove_readers(others, readers_named_by(entry.images))
        others = raise_levels(others, readers_named_by(filter(parse_purpose_image, entry.images)))
        if requesters is not None:
            others = [
                replace(e, requesters=entry.requesters) if e.images <= entry.images else e
                for e in others
            ]
        return [*others, entry]

    return edit_terms(file, [mount], plan, budget=budget, partners=partners)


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


def _update_fingerprints(entry: DataAccessGrant, partners: Sequence[str]) -> DataAccessGrant:
    current = {partner_name(partner): partner for partner in partners}
    updated = {current.get(partner_name(partner), partner) for partner in entry.partners}
    return replace(entry, partners=tuple(sorted(updated)))


def _set_budget(document: Table, mount: str, budget: PrivacyBudgetLimit) -> None:
    values = {"mount": mount, **asdict(budget)}
    for table in document.get("budget", ()):
        if table["mount"] == mount:
            set_table(table, values)
            return
    append_table(document, "budget", values)
