"""A small catalog of purposes, and an owner's entries for it."""

from typing import Any

from roost.proplet.core.data_grants import DataAccessGrant
from roost.proplet.core.mount_rules import MountRules
from roost.wire.json import dump_compact
from roost.wire.purposes import DEFAULTS_IMAGE, Purpose, PurposeCatalog

FITTER, FITTER_2, FITTER_1, COUNTER, COUNTER_2, COUNTER_1, FOREIGN = (c * 64 for c in "abcdef0")
"""Two installed guests, each with its releases of level 2 and 1, and somebody's own guest."""

CATALOG = PurposeCatalog(
    (
        Purpose("fit", "fitting", "", FITTER, 3, {FITTER_1: 1, FITTER_2: 2}, (FITTER_2,),
                is_default=True, topics=("fits/#",), reports=True),
        Purpose("ranks", "ranks", "", FITTER, 1, {FITTER_2: 1}, (FITTER_2,), topics=("fits/#",)),
        Purpose("count", "counting", "", COUNTER, 2, {COUNTER_1: 1, COUNTER_2: 2}, (COUNTER_2,),
                admits_peers=True, is_default=True, topics=("counts/#",), sum_of=3,
                settings={"min_count": 5, "min_subset": 5}),
        Purpose("bins", "fine bins", "", COUNTER, 1, {COUNTER_2: 1}, (COUNTER_2,),
                selected_by=("analyses", "bins"), topics=("fits/#",)),
    )
)  # fmt: skip
FIT, RANKS, COUNT, BINS = (purpose.image for purpose in CATALOG)


def entry(
    *images: str, mount: str = "d", topics: tuple[str, ...] = ("#",), **more: Any
) -> DataAccessGrant:
    """Return an entry of the rules file. `settings` is a mapping."""
    settings = more.pop("settings", None)
    text = None if settings is None else dump_compact(settings)
    return DataAccessGrant(mount, frozenset(images), topics, settings_json=text, **more)


MARKER = entry(DEFAULTS_IMAGE, topics=())


def rules(*entries: DataAccessGrant, trusts_site: bool = False) -> MountRules:
    """Return the rules of a device with these entries."""
    return MountRules(entries, catalog=CATALOG, trusts_site=trusts_site)
