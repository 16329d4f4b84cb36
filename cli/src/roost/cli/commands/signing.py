"""`roost image keygen|sign|verify`: who vouches for a program."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from roost.chassis.files import write_whole
from roost.cli import success
from roost.cli.errors import CliError, UsageProblem
from roost.cli.images import Found, ImageFinder, Reach, blob_signatures, spoken
from roost.cli.options import Call, local, remote
from roost.client.connection import OPERATOR
from roost.client.images import bundle_of, publish_bundle
from roost.images.push import ACTIONS, push_signature
from roost.images.reference import SCHEME, blob_of, parse
from roost.images.signature import (
    KeyUnusable,
    TrustedKey,
    beside,
    load_keys,
    payload_of,
    read_beside,
    sign,
    signer,
    to_text,
    write_bundle,
)
from roost.images.talk import Talk

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

_PASSWORD = "COSIGN_PASSWORD"  # noqa: S105 - the name of a variable, as cosign's


def add_to(group: click.Group, registries: Callable[..., Callable[..., Any]]) -> None:
    """Add the commands to those about images."""
    group.command("keygen")(_keygen)
    group.command("sign")(remote(registries(_sign)))
    group.command("verify")(remote(registries(_verify)))


@click.argument("name", default="roost")
@local
def _keygen(call: Call, name: str) -> None:
    """Make a key pair: NAME.key, which signs, and NAME.pub, which proplets are given.

    With COSIGN_PASSWORD in the environment the key is encrypted.
    """
    from roost.cli.signing_keys import make_key_pair  # noqa: PLC0415 - 20 MB
    from roost.site.files import write_pair  # noqa: PLC0415

    key, public = Path(f"{name}.key"), Path(f"{name}.pub")
    if key.exists() and not public.exists():
        raise UsageProblem(
            f"{key} is there without {public}: name another pair, or write the public key anew: "
            f"openssl ec -in {key} -pubout -out {public}"
        )
    for file in (key, public):
        if file.exists():
            raise UsageProblem(f"{file} is there already: name another pair")
    private_pem, public_pem = make_key_pair(os.environ.get(_PASSWORD, ""))
    try:
        write_pair({public: public_pem, key: private_pem})
        public.chmod(0o644)
    except OSError as problem:
        raise CliError(f"cannot write {key}: {problem.strerror}") from problem
    call.out.result(
        {"key": str(key), "public": str(public)},
        f"{key} signs: keep it. {public} verifies: give it to proplets as ROOST_IMAGE_KEYS",
    )


@click.argument("image")
@click.option(
    "--key", required=True, type=click.Path(path_type=Path), help="Private key, a PEM file."
)
def _sign(call: Call, reach: Reach, image: str, key: Path) -> None:
    """Sign IMAGE (oci://…, blob:operator/… or a file) as cosign does."""
    from roost.cli.signing_keys import load_private_key  # noqa: PLC0415

    try:
        private = load_private_key(key, _ask_password)
    except KeyUnusable as problem:
        raise UsageProblem(str(problem)) from problem
    with ImageFinder(call, reach).find(image, content=False) as found:
        if image.startswith(SCHEME):
            where = _sign_in_registry(found, private, reach)
        elif image.startswith("blob:"):
            where = _sign_at_broker(call, found, private)
        else:
            where = _sign_beside(found, private)
    call.out.result({"image": found.reference, "signature": where}, f"{found.reference}: {where}")


def _ask_password() -> str:
    if _PASSWORD in os.environ:
        return os.environ[_PASSWORD]
    if not sys.stdin.isatty():
        raise UsageProblem(f"the key has a password: set {_PASSWORD}")
    answer: str = click.prompt("Password of the key", hide_input=True, default="", err=True)
    return answer


def _sign_in_registry(found: Found, key: EllipticCurvePrivateKey, reach: Reach) -> str:
    where = parse(found.reference)
    manifest = found.content.manifest or ""
    if _is_signed(found, key):
        return "signed with this key before"
    with Talk(reach.to(found.reference), where, ACTIONS) as talk:
        push_signature(talk, manifest, sign(key, found.content, payload_of(where, manifest)))
    return f"signed; the signature is {where.repository}:sha256-{manifest}.sig"


def _sign_at_broker(call: Call, found: Found, key: EllipticCurvePrivateKey) -> str:
    owner, sha256 = blob_of(found.reference)
    if owner != OPERATOR:
        raise UsageProblem(
            f"{found.reference} is {owner}'s, who alone may write beside it: sign what "
            "`roost image push` offered, or the image in its registry"
        )
    if _is_signed(found, key):
        return "signed with this key before"
    with call.wire() as wire, spoken():
        there = blob_signatures(wire, owner, sha256)
        bundle = write_bundle((*there, sign(key, found.content, None)))
        for kept in call.state.images.glob(f"*-{sha256[:12]}.wasm"):
            write_whole(bundle_of(kept), bundle)
        publish_bundle(wire, sha256, bundle)
    return "signed at the broker"


def _sign_beside(found: Found, key: EllipticCurvePrivateKey) -> str:
    file = beside(found.file)
    write_whole(file, f"{to_text(sign(key, found.content, None))}\n".encode())
    return f"signed in {file}"


def _is_signed(found: Found, key: EllipticCurvePrivateKey) -> bool:
    trusted = TrustedKey(Path(), key.public_key())
    return signer((trusted,), found.content, found.signatures) is not None


def keep_signature(app: Path, bundle: Path) -> None:
    """Keep the signature beside a file with the copy that is offered.

    Raises:
        UsageProblem: what lies beside it is none.
    """
    with spoken():
        signatures = read_beside(app)
    if signatures:
        write_whole(bundle, write_bundle(signatures))


@click.argument("image")
@click.option(
    "--key",
    "keys",
    required=True,
    multiple=True,
    type=click.Path(path_type=Path),
    help="Public key, a PEM file such as cosign.pub. Can be repeated.",
)
def _verify(call: Call, reach: Reach, image: str, keys: tuple[Path, ...]) -> None:
    """Tell whether one of the keys signed IMAGE; exit code 1 if none did."""
    try:
        trusted = load_keys(keys)
    except KeyUnusable as problem:
        raise UsageProblem(str(problem)) from problem
    with ImageFinder(call, reach).find(image, content=False) as found:
        by = signer(trusted, found.content, found.signatures)
    if by is None:
        raise CliError(
            f"{found.reference}: none of its {len(found.signatures)} signatures is by "
            f"{' or '.join(map(str, keys))}; sign it: roost image sign --key KEY {image}"
        )
    call.out.result(
        {"image": found.reference, "signed_by": str(by.file)},
        success.SIGNED(image=found.reference, key=by.file),
    )
