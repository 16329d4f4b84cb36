"""Whether a dataset's terms in force already allow a request for consent."""

from collections.abc import Iterable, Mapping

from roost.proplet.core.data_grants import DataAccessGrant, highest_levels
from roost.proplet.runtimes.consent.records import Coverage
from roost.protocol.task.consent import DIGEST_SCHEME, ConsentRequest
from roost.wire.purposes import PurposeCatalog


def find_coverage(
    request: ConsentRequest, grants: Iterable[DataAccessGrant], catalog: PurposeCatalog
) -> Coverage:
    """Compare a request with the grants in force on its dataset, of which the strictest binds."""
    if (purpose := catalog.get(request.subject)) is not None:
        own = [
            grant
            for grant in grants
            if grant.serves(purpose.name) or (not grant.purposes and grant.admits(purpose.guest))
        ]
        is_current = highest_levels(own).get(purpose.name, purpose.level) == purpose.level
    else:
        image = request.subject.removeprefix(DIGEST_SCHEME)
        own, is_current = [grant for grant in grants if grant.admits(image)], True
    if not own:
        return Coverage.NONE
    is_loose_enough = all(
        (grant.sum_of or 0) <= (request.sum_of or 0) and _allows(grant.settings, request.settings)
        for grant in own
    )
    return Coverage.FULL if is_current and is_loose_enough else Coverage.SUBJECT


def _allows(settings: Mapping[str, object] | None, wanted: Mapping[str, object] | None) -> bool:
    def allows(name: str, present: object, value: object) -> bool:
        if name.startswith("min_") and isinstance(value, int) and isinstance(present, int | None):
            return (present or 0) <= value
        return present == value

    return settings is None or all(
        allows(name, settings.get(name), value) for name, value in (wanted or {}).items()
    )
