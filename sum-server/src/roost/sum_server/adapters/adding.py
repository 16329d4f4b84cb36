"""Makes a total from masked parts and the masks that are left, and publishes it."""

import shutil
import tempfile
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

from roost.chassis.errors import BrokerAway, BrokerRefused, FetchTimeout
from roost.chassis.offers import Offers
from roost.sum_server.core.effects import Add, SendTotal
from roost.sum_server.core.events import Added
from roost.sums.adder import NotAdded, Words, add
from roost.sums.masks import Mask
from roost.sums.numbers import write_text

OWNER: Final = "sum-server"
_OFFERED_S: Final = 3600.0
_NAME: Final = "total"
LISTED: Final = "offered"
_DIGITS: Final = 32


@dataclass
class Adding:
    """Makes totals, and keeps them for who missed them.

    Attributes:
        parts: The folder of parts.
        folder: Where totals lie.
        offers: Sends them.
        clock: Seconds, as in the events.
    """

    parts: Path
    folder: Path
    offers: Offers
    clock: Callable[[], float]
    _left: frozenset[Path] = field(init=False)

    def __post_init__(self) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        self._left = frozenset(self.folder.iterdir())

    def add(self, effect: Add) -> Iterable[Any]:
        """Make and publish a total; done again after a kill it is the same, bit for bit.

        Raises:
            BrokerAway: it will be done once the broker is there.
        """
        kept = self._of(effect.sum_id)
        kept.mkdir(parents=True, exist_ok=True)
        try:
            if not (kept / _NAME).exists():
                with tempfile.TemporaryDirectory(dir=kept) as name:
                    total = Path(name) / _NAME
                    make_total(effect, self.parts, total)
                    if effect.scale is None:
                        total.write_text(write_text(total.read_bytes()), encoding="ascii")
                    total.replace(kept / _NAME)
            self.send(SendTotal(effect.sum_id, effect.topic, effect.keep_s))
        except (BrokerRefused, NotAdded) as error:
            self.drop(effect.sum_id)
            return (Added(self.clock(), effect.sum_id, str(error)),)
        return (Added(self.clock(), effect.sum_id),)

    def send(self, effect: SendTotal) -> None:
        """Publish a total that is there.

        Raises:
            BrokerAway: it did not take it yet.
            BrokerRefused: it never will.
        """
        kept = self._of(effect.sum_id)
        if not (kept / _NAME).exists():
            return  # it was dropped meanwhile
        try:
            self.offers.send(
                kept / _NAME, effect.topic, OWNER, kept / LISTED, _OFFERED_S, keep_s=effect.keep_s
            )
        except FetchTimeout as why:  # it was cut off in between: that is no failure either
            raise BrokerAway(str(why)) from None

    def drop(self, sum_id: str) -> None:
        """Remove a total, and withdraw the blob that carried it."""
        self._drop([self._of(sum_id)])

    def tidy(self, kept: Iterable[str]) -> None:
        """Remove what an earlier process left, but the totals of these sums."""
        self._drop(self._left.difference(map(self._of, kept)))

    def _drop(self, folders: Iterable[Path]) -> None:
        going = list(folders)
        self.offers.withdraw([each / LISTED for each in going])
        for each in going:
            shutil.rmtree(each, ignore_errors=True)

    def _of(self, sum_id: str) -> Path:
        return self.folder / sha256(sum_id.encode()).hexdigest()[:_DIGITS]


def make_total(effect: Add, parts: Path, into: Path) -> None:
    """Add the parts that lie in a folder, and take off the masks that are left.

    Raises:
        NotAdded: a part is damaged, or gone.
    """
    files, masks = [], []
    for step in effect.steps:
        if step.startswith("u32:"):
            _, offset, name = step.split(":", 2)
            files.append(Words(parts / name, int(offset)))
        else:
            masks.append(Mask.of(step))
    with into.open("wb") as out:
        add(out, effect.count, files, masks, effect.scale)
