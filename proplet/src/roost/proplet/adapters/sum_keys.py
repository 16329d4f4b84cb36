"""The device's own keys for private sums, made when there are none, and who vouches for them.

``python -m roost.proplet.adapters.sum_keys FOLDER`` makes the first keys, or another one for
secrets: a process of its own, because a proplet would never give back the memory that this takes.
"""

import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from roost.chassis.errors import StateDamaged, TrustUnusable
from roost.chassis.files import write_together, write_whole
from roost.protocol.task.sums import Card, DeviceKeys
from roost.sums import keys
from roost.sums.cards import Trust, authorities_in
from roost.wire.refusal import Refused

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

RENEWED_S: Final = 7 * 86_400 + 3_600
"""By then the last sum has ended that knows the key before: tasks have a week."""
_LIBRARY: Final = "cryptography.hazmat.primitives.asymmetric.ec"
_PRIVATE: Final = 0o600
_MADE_WITHIN_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class SumKeys:
    """A folder of the proplet's state that nobody else may read.

    Attributes:
        folder: Where.
        ca_file: The authorities that this device trusts since it joined; None: those that the
            broker's machine wrote into the folder, for proplets of its own.
    """

    folder: Path
    ca_file: Path | None = None

    def begin(self) -> None:
        """Have the first keys made, where there are none."""
        if self._told("public") is not None:
            return
        with suppress(OSError):  # then whoever needs them makes them, with the memory it takes
            if _LIBRARY in sys.modules:  # in a copy of `roost up`, which shares that memory
                self._make()
            else:
                self.renew()

    @property
    def public(self) -> DeviceKeys:
        """What others get; it has a file of its own, since private keys take memory to read."""
        found = self._told("public") or self._make()
        return found.model_copy(update={"card": self.card})

    @property
    def card(self) -> Card | None:
        """What proves to others that these keys are this device's; None: nobody vouches."""
        try:
            return Card.model_validate_json((self.folder / "card.json").read_bytes())
        except (OSError, ValueError):
            return None

    def keep(self, card: Card) -> None:
        """Show this card from now on."""
        write_whole(self.folder / "card.json", card.model_dump_json().encode(), mode=_PRIVATE)

    def drop(self) -> None:
        """Have no card any more, and ask for none."""
        (self.folder / "card.json").unlink(missing_ok=True)

    @property
    def is_card_older_than_authority(self) -> bool:
        """Whether this device has learned of another authority since it got its card."""
        card = self.folder / "card.json"
        if self.ca_file is None or not card.exists():
            return False
        return card.stat().st_mtime < self.ca_file.stat().st_mtime

    def trust(self, now: float) -> Trust | None:
        """Return by what others' cards are judged; None: this device has none, and asks for none.

        Raises:
            TrustUnusable: it has one, and the authorities cannot be read.
        """
        if self.card is None:
            return None
        file = self.ca_file or self.folder / "ca.pem"
        try:
            return Trust(authorities_in(file.read_bytes()), now)
        except (OSError, ValueError) as problem:
            raise TrustUnusable(f"{file}, by which cards are judged: {problem}") from problem

    def told(self, agree: str | None) -> DeviceKeys:
        """Return what others got with this key for secrets; what they get now if it is neither."""
        before = self._told("before")
        return before if before is not None and before.agree == agree else self.public

    @property
    def signing(self) -> "EllipticCurvePrivateKey":
        """What signs for this device."""
        return keys.load(self._sign.read_bytes())

    def private(self, agree: str) -> keys.PrivateKeys:
        """Return what only this device has, with the key for secrets that others were told.

        Raises:
            StateDamaged: that one is gone.
        """
        for name in ("agree", "before"):
            if (file := self.folder / f"{name}.pem").exists():
                found = keys.load(file.read_bytes())
                if keys.public(found).hex() == agree:
                    return keys.PrivateKeys(self.signing, found)
        raise StateDamaged(f"{self.folder} has lost the key that others know for this sum")

    def is_old(self, now: float) -> bool:
        """Tell whether the key for secrets is a week old."""
        file = self.folder / "agree.pem"
        return file.exists() and now >= file.stat().st_mtime + RENEWED_S

    def renew(self) -> None:
        """Have another key for secrets made.

        Raises:
            OSError: it could not be made.
        """
        argv = (sys.executable, "-m", __name__, str(self.folder))
        try:
            subprocess.run(argv, check=True, timeout=_MADE_WITHIN_S)  # noqa: S603 - its own
        except subprocess.SubprocessError as problem:
            raise OSError(f"no other key could be made: {problem}") from problem

    def make_another(self) -> None:
        """Make another key for secrets; the one before stays for sums that have begun with it."""
        if self._told("public") is None:
            self._make()
            return
        own = keys.PrivateKeys(self.signing, keys.generate().agree)
        before = {self.folder / f"before.{kind}": file.read_bytes() for kind, file in self._last}
        self._write(own, before)

    @property
    def _sign(self) -> Path:
        return self.folder / "sign.pem"

    @property
    def _last(self) -> tuple[tuple[str, Path], ...]:
        return ("pem", self.folder / "agree.pem"), ("json", self.folder / "public.json")

    def _told(self, name: str) -> DeviceKeys | None:
        try:
            return DeviceKeys.decode((self.folder / f"{name}.json").read_bytes())
        except (FileNotFoundError, Refused):
            return None

    def _make(self) -> DeviceKeys:
        own = keys.generate()
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        return self._write(own, {self._sign: keys.dump(own.sign)})

    def _write(self, own: keys.PrivateKeys, beside: dict[Path, bytes]) -> DeviceKeys:
        public = keys.told(own)
        texts = keys.dump(own.agree), public.encode()
        present = {file: text for (_, file), text in zip(self._last, texts, strict=True)}
        # In this order: killed in between, the key that others know is still there.
        write_together({**beside, **present}, mode=_PRIVATE)
        return public


if __name__ == "__main__":
    SumKeys(Path(sys.argv[1])).make_another()
