"""Makes a total from masked parts and the masks that are left, and publishes it."""

import os
import shutil
import tempfile
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import cached_property
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

from roost.chassis.errors import BrokerAway, BrokerRefused, FetchTimeout
from roost.chassis.offers import Offers
from roost.sum_server.core.effects import Add, SendTotal
from roost.sum_server.core.events import Added
from roost.sums import PROGRAM
from roost.sums.numbers import write_text
from wasmtime import Engine, ExitTrap, Linker, Module, Store, WasiConfig

OWNER: Final = "sum-server"
_BLOCK: Final = 16
"""Numbers of one block of a mask's stream."""
_LEAST: Final = 65_536
"""So few numbers are not worth a second thread."""
_OFFERED_S: Final = 3600.0
_NAME: Final = "total"
LISTED: Final = "offered"
_DIGITS: Final = 32


@dataclass
class Adding:
    """Makes totals, and keeps them for who missed them.

    Attributes:
        totals: Makes totals.
        folder: Where they lie.
        offers: Sends them.
        clock: Seconds, as in the events.
    """

    totals: "Totals"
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
                    self.totals.make(effect, total)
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


class NotAdded(Exception):  # noqa: N818 - names what happened
    """Parts could not be added; the message says why."""


@dataclass
class Totals:
    """Adds parts, and takes off the masks that are left.

    Attributes:
        parts: The folder of parts.
    """

    parts: Path

    def make(self, effect: Add, into: Path) -> None:
        """Write a total, beside which there must be room; each processor adds a range.

        Raises:
            NotAdded: a part is damaged, or gone.
        """
        folder = into.parent
        workers = max(1, min(os.cpu_count() or 1, effect.count // _LEAST))
        size = -(-effect.count // workers // _BLOCK) * _BLOCK if workers > 1 else effect.count
        ranges = [(at, min(size, effect.count - at)) for at in range(0, effect.count, size)]
        scale = () if effect.scale is None else (f"/{effect.scale!r}",)

        def make(place: tuple[int, int]) -> None:
            first, count = place
            steps = (f"@{first}", *map(_seen, effect.steps), *scale)
            self._run(folder, (f"/out/{first}", str(count), *steps))

        with ThreadPoolExecutor(workers) as pool:
            list(pool.map(make, ranges))
        head, *others = (folder / str(first) for first, _ in ranges)
        with head.replace(into).open("ab") as file:
            for each in others:
                with each.open("rb") as more:
                    shutil.copyfileobj(more, file)

    def _run(self, out: Path, args: Sequence[str]) -> None:
        """Run the program that adds numbers; it keeps no other thread waiting."""
        engine, module, linker = self._program
        complaints = out / f"complaints-{args[0].rpartition('/')[2]}"
        wasi = WasiConfig()
        wasi.argv = ["masks", *args]
        wasi.preopen_dir(str(self.parts), "/parts", fs_mutable=False)
        wasi.preopen_dir(str(out), "/out")
        wasi.stderr_file = str(complaints)
        store = Store(engine)
        store.set_wasi(wasi)
        start = linker.instantiate(store, module).exports(store)["_start"]
        try:
            start(store)  # type: ignore[operator]
        except ExitTrap as ended:
            if ended.code:
                raise NotAdded(complaints.read_text(encoding="utf-8").strip()) from None

    @cached_property
    def _program(self) -> tuple[Engine, Module, Linker]:
        engine = Engine()
        linker = Linker(engine)
        linker.define_wasi()
        return engine, Module.from_file(engine, str(PROGRAM)), linker


def _seen(step: str) -> str:
    """Return a step with its file as the program sees that."""
    if not step.startswith("u32:"):
        return step
    offset, name = step.removeprefix("u32:").split(":", 1)
    return f"u32:{offset}:/parts/{name}"
