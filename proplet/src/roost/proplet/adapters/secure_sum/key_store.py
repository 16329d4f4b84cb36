"""The device's secure sum keys, generated on demand, and their key certificate.

``python -m roost.proplet.adapters.secure_sum.key_store FOLDER`` generates the first keys or rotates
the key agreement key. It runs as a separate process because a proplet would never free the memory
it needs.
"""

import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from roost.chassis.errors import CorruptStateError, TLSConfigError
from roost.chassis.files import write_atomic, write_file_set
from roost.protocol.task.secure_sum.sums import Card, DeviceKeys, SumPlan
from roost.sums import keys
from roost.sums.key_certificates import TrustAnchors, parse_ca_keys
from roost.wire.refusal import RejectedError

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

ROTATION_INTERVAL_S: Final = 7 * 86_400 + 3_600
"""The key rotation interval. Tasks last at most a week, so a rotation drops no key still in use."""
_LIBRARY: Final = "cryptography.hazmat.primitives.asymmetric.ec"
_CAPABILITIES: Final = {"plan_version": SumPlan.VERSION, "skips_agreement": True}
_PRIVATE: Final = 0o600
_GENERATE_TIMEOUT_S: Final = 60.0


@dataclass(frozen=True, slots=True)
class SumKeys:
    """The store of this device's secure sum keys, in a private part of the state directory.

    Attributes:
        folder: The key directory.
        ca_file: The CA certificates that this device has trusted since enrollment. If None, use the
            ones that the broker's machine writes into the directory for its local proplets.
    """

    folder: Path
    ca_file: Path | None = None
    _loaded: dict[tuple[str, bytes, bytes], keys.PrivateKeys] = field(
        default_factory=dict, compare=False, repr=False
    )

    def ensure_keys(self) -> None:
        """Generate this device's first secure sum keys if it has none."""
        if self._read_public("public") is not None:
            return
        with suppress(OSError):  # on failure, they are generated in-process on first use
            if _LIBRARY in sys.modules:  # in a fork of `roost up`, which has already loaded it
                self._make()
            else:
                self.renew()

    @property
    def public(self) -> DeviceKeys:
        """The public keys, stored separately because loading private keys takes much memory."""
        public_keys = self._read_public("public") or self._make()
        return public_keys.model_copy(update={"card": self.certificate, **_CAPABILITIES})

    @property
    def signing_key_if_generated(self) -> str | None:
        """The public signing key, or None if there is none yet. This never generates one."""
        public_keys = self._read_public("public")
        return None if public_keys is None else public_keys.sign

    @property
    def certificate(self) -> Card | None:
        """The certificate that binds these keys to this device, or None if there is none."""
        try:
            return Card.model_validate_json((self.folder / "card.json").read_bytes())
        except (OSError, ValueError):
            return None

    def store_certificate(self, card: Card) -> None:
        """Store a key certificate, replacing the current one."""
        write_atomic(self.folder / "card.json", card.model_dump_json().encode(), mode=_PRIVATE)

    def delete_certificate(self) -> None:
        """Delete the key certificate, so that this device no longer requires one from others."""
        (self.folder / "card.json").unlink(missing_ok=True)

    @property
    def is_certificate_older_than_ca(self) -> bool:
        """Whether this device's CA file has changed since it received its key certificate."""
        card = self.folder / "card.json"
        if self.ca_file is None or not card.exists():
            return False
        return card.stat().st_mtime < self.ca_file.stat().st_mtime

    def trust(self, now: float) -> TrustAnchors | None:
        """Return the CAs for verifying other devices' key certificates.

        Return None if this device has no certificate, in which case it requires none from others.

        Raises:
            TLSConfigError: If the device has a certificate but the CA file cannot be read.
        """
        if self.certificate is None:
            return None
        file = self.ca_file or self.folder / "ca.pem"
        try:
            return TrustAnchors(parse_ca_keys(file.read_bytes()), now)
        except (OSError, ValueError) as error:
            raise TLSConfigError(
                f"cannot load the CA file {file} to verify key certificates: {error}"
            ) from error

    def public_keys_for(self, agree: str | None) -> DeviceKeys:
        """Return the public keys from before the last rotation if ``agree`` names them.

        Otherwise return the current public keys.
        """
        previous = self._read_public("before")
        if previous is None or previous.agree != agree:
            return self.public
        return previous.model_copy(update=_CAPABILITIES)

    @property
    def signing(self) -> "EllipticCurvePrivateKey":
        """The device's private signing key."""
        return keys.load(self._sign.read_bytes())

    def private(self, agree: str) -> keys.PrivateKeys:
        """Return this device's private keys for the given public key-agreement key.

        Raises:
            CorruptStateError: If that key no longer exists.
        """
        for name in ("agree", "before"):
            if (file := self.folder / f"{name}.pem").exists():
                content = file.read_bytes()
                source = agree, content, self._sign.read_bytes()
                if (loaded := self._loaded.get(source)) is not None:
                    return loaded
                key = keys.load(content)
                if keys.public_key_bytes(key).hex() == agree:
                    return self._loaded.setdefault(source, keys.PrivateKeys(self.signing, key))
        raise CorruptStateError(
            f"the private key for this secure sum is missing from {self.folder}"
        )

    def is_rotation_due(self, now: float) -> bool:
        """Return whether the key agreement key is a week old and due for rotation."""
        file = self.folder / "agree.pem"
        return file.exists() and now >= file.stat().st_mtime + ROTATION_INTERVAL_S

    def renew(self) -> None:
        """Rotate the key agreement key, or generate the first keys, in a subprocess.

        Raises:
            OSError: If the subprocess fails.
        """
        argv = (sys.executable, "-m", __name__, str(self.folder))
        try:
            subprocess.run(argv, check=True, timeout=_GENERATE_TIMEOUT_S)  # noqa: S603 - this module
        except subprocess.SubprocessError as error:
            raise OSError(f"cannot generate a new key: {error}") from error
        finally:
            self._loaded.clear()  # A deleted key must not stay in memory either.

    def rotate_in_process(self) -> None:
        """Generate a new key agreement key, keeping the previous one for sums in progress."""
        if self._read_public("public") is None:
            self._make()
            return
        private_keys = keys.PrivateKeys(self.signing, keys.generate().agree)
        previous = {
            self.folder / f"before.{kind}": file.read_bytes() for kind, file in self._current_files
        }
        self._write(private_keys, previous)

    @property
    def _sign(self) -> Path:
        return self.folder / "sign.pem"

    @property
    def _current_files(self) -> tuple[tuple[str, Path], ...]:
        return ("pem", self.folder / "agree.pem"), ("json", self.folder / "public.json")

    def _read_public(self, name: str) -> DeviceKeys | None:
        try:
            return DeviceKeys.decode((self.folder / f"{name}.json").read_bytes())
        except (FileNotFoundError, RejectedError):
            return None

    def _make(self) -> DeviceKeys:
        private_keys = keys.generate()
        self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        return self._write(private_keys, {self._sign: keys.dump(private_keys.sign)})

    def _write(self, own: keys.PrivateKeys, beside: dict[Path, bytes]) -> DeviceKeys:
        public = keys.public_device_keys(own)
        texts = keys.dump(own.agree), public.encode()
        current = {file: text for (_, file), text in zip(self._current_files, texts, strict=True)}
        # Write in this order, so that the published key survives a kill between the writes.
        write_file_set({**beside, **current}, mode=_PRIVATE)
        return public


if __name__ == "__main__":
    SumKeys(Path(sys.argv[1])).rotate_in_process()
