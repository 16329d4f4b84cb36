"""The site's registrar: signs cards where the authority's own key is not at hand.

Its key lies with the invitations, which the process where boards join has, and mosquitto has not.
"""

import shutil
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from pathlib import Path

from roost.proplet.adapters.sum_keys import SumKeys
from roost.protocol.task.sums import Card
from roost.site import certificates
from roost.site.certificates import SERVER_DAYS, Authority
from roost.site.files import write_private
from roost.site.paths import SitePaths
from roost.sums import cards, keys

_RENEW_BEFORE = timedelta(days=30)


def make(paths: SitePaths, authorities: Sequence[Authority], now: datetime) -> None:
    """Make a registrar for a year.

    Args:
        paths: The broker's folder.
        authorities: Who certifies it: the present one, and one that boards still trust alone.
        now: The time.
    """
    ends = certificates.expires(authorities[0].certificate)
    until = int(min(now + timedelta(days=SERVER_DAYS), ends).timestamp())
    made = cards.certify([keys.load(each.key) for each in authorities], keys.generate().sign, until)
    write_private(paths.registrar, made.encode())


def is_due(paths: SitePaths, now: datetime) -> bool:
    """Tell whether there should be another one.

    A folder from before there were any, whose authority's key is elsewhere, gets its first one when
    it is set up there.
    """
    if not paths.registrar.exists():
        return paths.authority_key.exists()
    found, authorities = _read(paths), cards.authorities_in(paths.authority.read_bytes())
    ends_soon = found.until < (now + _RENEW_BEFORE).timestamp()
    return ends_soon or not cards.is_certified(found, authorities[:1])


def card(paths: SitePaths, name: str, key: str, now: datetime, good_s: float) -> Card | None:
    """Sign that a key is a device's; None: this site has no authority of its own.

    Args:
        paths: The broker's folder.
        name: The device's id.
        key: Its public key that signs.
        now: The time.
        good_s: For how many seconds; the registrar may end sooner.
    """
    if not paths.registrar.exists():
        return None
    return cards.issue(_read(paths), name, key, now.timestamp() + good_s)


def vouch_here(paths: SitePaths, proplets: Mapping[str, Path], now: datetime) -> None:
    """Give proplets of this machine cards that last as long as the registrar.

    Args:
        paths: The broker's folder.
        proplets: Folders of their state, by id.
        now: The time.
    """
    for name, state in proplets.items():
        held = SumKeys(state / "sums")
        given = card(
            paths, name, held.public.sign, now, timedelta(days=SERVER_DAYS).total_seconds()
        )
        if given is None:
            held.drop()
            continue
        held.keep(given)
        write_private(held.folder / "ca.pem", paths.authority.read_bytes())
        owner = state.stat()  # it may run as another user than this
        for each in (held.folder, *held.folder.iterdir()):
            shutil.chown(each, owner.st_uid, owner.st_gid)


def _read(paths: SitePaths) -> cards.Registrar:
    return cards.Registrar.decode(paths.registrar.read_bytes())
