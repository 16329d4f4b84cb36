"""The site's registrar, which signs key certificates (cards) without access to the CA's key.

Its key is stored with the invitations, which the join server can read and Mosquitto cannot.
"""

import shutil
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from pathlib import Path

from roost.proplet.adapters.secure_sum.key_store import SumKeys
from roost.protocol.task.secure_sum.sums import Card
from roost.site.paths import SitePaths
from roost.site.secret_files import write_private
from roost.site.tls import certificates
from roost.site.tls.certificates import SERVER_DAYS, CertificateAuthority
from roost.sums import key_certificates, keys

_RENEW_BEFORE = timedelta(days=30)


def create_registrar(
    paths: SitePaths, authorities: Sequence[CertificateAuthority], now: datetime
) -> None:
    """Create the registrar, the key that certifies devices' keys, valid for about a year.

    Args:
        paths: The broker directory.
        authorities: The CAs that certify it: the current one, then any that devices still rely on.
        now: The current time.
    """
    ca_expiry = certificates.valid_until(authorities[0].certificate)
    until = int(min(now + timedelta(days=SERVER_DAYS), ca_expiry).timestamp())
    registrar = key_certificates.certify_registrar(
        [keys.load(authority.key) for authority in authorities], keys.generate().sign, until
    )
    write_private(paths.registrar, registrar.encode())


def needs_renewal(paths: SitePaths, now: datetime) -> bool:
    """Return whether the registrar, which signs key certificates, must be created or renewed.

    An older site with no registrar and its CA key stored elsewhere gets its first registrar when
    setup runs where the key is.
    """
    # Stored: 0.1.0, for a site without a registrar.
    if not paths.registrar.exists():
        return paths.ca_key.exists()
    registrar, authorities = (
        _read(paths),
        key_certificates.parse_ca_keys(paths.ca_file.read_bytes()),
    )
    expires_soon = registrar.until < (now + _RENEW_BEFORE).timestamp()
    return expires_soon or not key_certificates.is_registrar_certified(registrar, authorities[:1])


def issue_key_certificate(
    paths: SitePaths, name: str, key: str, now: datetime, valid_s: float
) -> Card | None:
    """Certify a device's key, or return None if the site does not run its own CA.

    Args:
        paths: The broker directory.
        name: The device's id.
        key: The device's public signing key.
        now: The current time.
        valid_s: The validity in seconds. The registrar may expire sooner.
    """
    if not paths.registrar.exists():
        return None
    return key_certificates.issue_certificate(_read(paths), name, key, now.timestamp() + valid_s)


def certify_local_proplets(paths: SitePaths, proplets: Mapping[str, Path], now: datetime) -> None:
    """Issue key certificates to local proplets, valid until the site's registrar key expires.

    Args:
        paths: The broker directory.
        proplets: The state directory of each proplet, by id.
        now: The current time.
    """
    for name, state in proplets.items():
        sum_keys = SumKeys(state / "sums")
        issued = issue_key_certificate(
            paths, name, sum_keys.public.sign, now, timedelta(days=SERVER_DAYS).total_seconds()
        )
        if issued is None:
            sum_keys.delete_certificate()
            continue
        sum_keys.store_certificate(issued)
        write_private(sum_keys.folder / "ca.pem", paths.ca_file.read_bytes())
        owner = state.stat()  # The proplet may run as a different user.
        for path in (sum_keys.folder, *sum_keys.folder.iterdir()):
            shutil.chown(path, owner.st_uid, owner.st_gid)


def _read(paths: SitePaths) -> key_certificates.CertificateRegistrar:
    return key_certificates.CertificateRegistrar.decode(paths.registrar.read_bytes())
