"""Granting Wasm components outbound HTTP on this machine's proplets."""

import re
from pathlib import Path

from roost.chassis.files import write_atomic
from roost.chassis.transfer.blobs import file_sha256
from roost.client.errors import UsageError
from roost.images.wasm_inspection import is_component
from roost.proplet.runtimes.http_grants import HTTP_GRANTS_FILE_NAME, HttpGrants, read_http_grants
from roost.site.device.decision_history import Setting, Settings, record_change
from roost.site.device.file_locking import lock_for_edit
from roost.site.device.project_approvals import read_signer_key


def list_http_grants(programs_file: Path) -> list[str]:
    """Return the digests and signers that have the grant on the proplets of a programs file."""
    grants = _read(programs_file.with_name(HTTP_GRANTS_FILE_NAME))
    return [*grants.digests, *grants.signers]


def set_http_grant(programs_file: Path, subject: str, *, is_granted: bool) -> bool:
    """Grant or withdraw HTTP access, and return whether that changed anything.

    Args:
        programs_file: The allowed-programs file of the proplets.
        subject: A component's file, digest or blob reference, or a signer's key file or name.
        is_granted: False to withdraw the grant.
    """
    with lock_for_edit(programs_file.with_name(HTTP_GRANTS_FILE_NAME)) as file:
        before = _read(file)
        grants = before.model_copy(deep=True)
        if (digest := _find_digest(subject)) is not None:
            others = set(grants.digests) - {digest}
            grants.digests = sorted(others | {digest} if is_granted else others)
        elif Path(subject).is_file():
            name, key = read_signer_key(Path(subject))
            grants.signers = {other: pem for other, pem in grants.signers.items() if pem != key}
            grants.signers |= {name: key} if is_granted else {}
        elif is_granted:
            raise UsageError(f"{subject} is not a component file, a digest or a public key file")
        else:
            grants.signers.pop(subject, None)
        if grants != before:
            record_change(file, _describe_grants(before), _describe_grants(grants))
            write_atomic(file, grants.model_dump_json(indent=2).encode(), mode=0o644)
    return grants != before


def read_settings(file: Path) -> Settings:
    """Return the grants, for the history. Raise `UsageError` if the file is invalid."""
    return _describe_grants(_read(file))


def _describe_grants(grants: HttpGrants) -> Settings:
    return {
        **{key: Setting("http", "allowed", "component", {}, key) for key in grants.digests},
        **{
            name: Setting("http", "allowed", name, {"key": key})
            for name, key in grants.signers.items()
        },
    }


def _find_digest(subject: str) -> str | None:
    if match := re.fullmatch(r"(?:sha256:|blob:[^/]+/)?([0-9a-f]{64})", subject):
        return f"sha256:{match[1]}"
    file = Path(subject)
    if file.is_file() and is_component(file):
        return f"sha256:{file_sha256(file)}"
    if file.is_file() and file.suffix == ".wasm":
        raise UsageError(f"{file} is not a component; only WASI 0.2 components can use HTTP")
    return None


def _read(file: Path) -> HttpGrants:
    try:
        return read_http_grants(file)
    except ValueError as error:
        raise UsageError(str(error)) from None
