"""Signatures: what cosign made is accepted, what it did not make is not."""

import base64
import json
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from roost.images.errors import ImageRejectedError
from roost.images.manifest import sha256_of
from roost.images.reference import parse
from roost.images.signature import (
    MAX_SIGNATURES,
    ImageDigests,
    InvalidKeyError,
    Signature,
    TrustedKey,
    build_payload,
    decode_signature_bundle,
    encode_signature_bundle,
    find_signer,
    load_keys,
    read_detached_signatures,
    require_signature,
    sign,
    signature_path,
)

MANIFEST = "f3cfc9d0dbf931d3db4685ec659b7ac68e2a578219da4aae65427886e649b06b"
BUSYBOX = ImageDigests("0" * 64, MANIFEST)
# Made by the real `cosign sign --key`: test data of sigstore-rs and of kubewarden (Apache-2.0).
PAYLOAD = (
    b'{"critical":{"identity":{"docker-reference":"registry-testing.svc.lan/busybox"},"image":'
    b'{"docker-manifest-digest":"sha256:' + MANIFEST.encode() + b'"},'
    b'"type":"cosign container image signature"},"optional":null}'
)
RECORDED = [
    (
        (
            "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAENptdY/l3nB0yqkXLBWkZWQwo6+cu\n"
            "OSWS1X9vPavpiQOoTTGC0xX57OojUadxF1cdQmrsiReWg2Wn4FneJfa8xw==\n"
        ),
        (
            "MEUCIQD6q/COgzOyW0YH1Dk+CCYSt4uAhm3FDHUwvPI55zwnlwIgE0ZK58ZOWpZw8YVmBapJhBqCfdPekIknimuO"
            "0xH8Jh8="
        ),
    ),
    (
        (
            "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAELKhD7F5OKy77Z582Y6h0u1J3GNA+\n"
            "kvUsh4eKpd1lwkDAzfFDs7yXEExsEkPPuiQJBelDT68n7PDIWB/QEY7mrA==\n"
        ),
        (
            "MEYCIQDWWxPQa3XFUsPbyTY+n+bZu/6Pwhg5WwyYDQtEfQho9wIhAPkKW7eub8b7BX+YbbRac8TwwIrK5KxvdtQ6"
            "NuoD+ivW"
        ),
    ),
]


def key_file(folder: Path, body: str) -> Path:
    """Write a public key as cosign.pub is."""
    file = folder / "cosign.pub"
    file.write_text(f"-----BEGIN PUBLIC KEY-----\n{body}-----END PUBLIC KEY-----\n")
    return file


@pytest.mark.parametrize(("body", "signature"), RECORDED)
def test_recorded_cosign_signature_verifies_unless_altered(
    tmp_path: Path, body: str, signature: str
) -> None:
    """IMAGE-031."""
    (key,) = load_keys([key_file(tmp_path, body)])
    made = Signature(base64.b64decode(signature), PAYLOAD)
    assert key.verifies(BUSYBOX, made)
    assert find_signer([key], BUSYBOX, [made]) is key
    require_signature([key], BUSYBOX, [made], "oci://registry-testing.svc.lan/busybox")
    assert not key.verifies(ImageDigests("0" * 64, "1" * 64), made)
    assert not key.verifies(ImageDigests("0" * 64), made)
    assert not key.verifies(BUSYBOX, Signature(made.signature, PAYLOAD + b" "))
    assert not key.verifies(BUSYBOX, Signature(made.signature[:-1], PAYLOAD))
    assert not key.verifies(BUSYBOX, Signature(b"", PAYLOAD))


def test_signature_from_another_key_is_rejected(tmp_path: Path) -> None:
    """IMAGE-030."""
    (key,) = load_keys([key_file(tmp_path, RECORDED[0][0])])
    assert not key.verifies(BUSYBOX, Signature(base64.b64decode(RECORDED[1][1]), PAYLOAD))


def test_payload_matches_cosign_byte_for_byte() -> None:
    """IMAGE-031."""
    assert build_payload(parse("oci://registry-testing.svc.lan/busybox:x"), MANIFEST) == PAYLOAD


@pytest.fixture
def private() -> ec.EllipticCurvePrivateKey:
    """Return a new key."""
    return ec.generate_private_key(ec.SECP256R1())


@pytest.fixture
def trusted(private: ec.EllipticCurvePrivateKey) -> TrustedKey:
    """Return its public half."""
    return TrustedKey(Path("ours.pub"), private.public_key())


def test_file_signature_is_plain_ecdsa_over_the_content(
    private: ec.EllipticCurvePrivateKey, trusted: TrustedKey
) -> None:
    """This matches `cosign sign-blob` (IMAGE-032)."""
    program = b"\0asm program"
    made = sign(private, ImageDigests(sha256_of(program)), None)
    from cryptography.hazmat.primitives.hashes import SHA256  # noqa: PLC0415 - as another tool

    private.public_key().verify(made.signature, program, ec.ECDSA(SHA256()))
    assert trusted.verifies(ImageDigests(sha256_of(program)), made)
    assert trusted.verifies(ImageDigests(sha256_of(program), MANIFEST), made)
    assert not trusted.verifies(ImageDigests(sha256_of(b"other")), made)


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"[]",
        b"{}",
        b"[" * 10_000,
        json.dumps(
            {"critical": {"image": {}, "type": "cosign container image signature"}}
        ).encode(),
        json.dumps(
            {"critical": {"image": {"docker-manifest-digest": f"sha256:{MANIFEST}"}, "type": "x"}}
        ).encode(),
        json.dumps(
            {
                "critical": {
                    "image": {"docker-manifest-digest": [f"sha256:{MANIFEST}"]},
                    "type": "cosign container image signature",
                }
            }
        ).encode(),
    ],
)
def test_signed_payload_that_does_not_name_the_image_is_rejected(
    private: ec.EllipticCurvePrivateKey, trusted: TrustedKey, payload: bytes
) -> None:
    """IMAGE-031."""
    assert not trusted.verifies(BUSYBOX, sign(private, BUSYBOX, payload))


def test_missing_signature_error_names_the_keys_and_sign_command(trusted: TrustedKey) -> None:
    """IMAGE-030."""
    with pytest.raises(ImageRejectedError) as caught:
        require_signature([trusted], BUSYBOX, [], "oci://h/n@sha256:1")
    text = str(caught.value)
    assert "must be signed by ours.pub (ROOST_IMAGE_KEYS), but has no signature" in text
    assert "roost image sign --key KEY oci://h/n@sha256:1" in text
    with pytest.raises(ImageRejectedError, match="none of its 1 signatures was made"):
        require_signature([trusted], BUSYBOX, [Signature(b"x", PAYLOAD)], "oci://h/n")


def test_signatures_beyond_the_limit_are_not_checked(
    private: ec.EllipticCurvePrivateKey, trusted: TrustedKey
) -> None:
    """IMAGE-031."""
    good = sign(private, BUSYBOX, build_payload(parse("oci://h/n"), MANIFEST))
    crowd = [Signature(b"x", PAYLOAD)] * MAX_SIGNATURES
    assert find_signer([trusted], BUSYBOX, [*crowd, good]) is None
    assert find_signer([trusted], BUSYBOX, [*crowd[1:], good]) is trusted


def _pem(key: Any) -> bytes:
    found: bytes = key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    return found


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (None, "No such file"),
        (b"text", "not a PEM public key such as cosign.pub$"),
        (b"-----BEGIN PRIVATE KEY-----\nAA==\n", "this is a private key"),
        (_pem(ed25519.Ed25519PrivateKey.generate().public_key()), "not an ECDSA P-256 key"),
        (_pem(ec.generate_private_key(ec.SECP384R1()).public_key()), "not an ECDSA P-256 key"),
    ],
)
def test_invalid_key_error_names_the_file(tmp_path: Path, content: bytes | None, said: str) -> None:
    """IMAGE-034."""
    file = tmp_path / "key.pub"
    if content is not None:
        file.write_bytes(content)
    with pytest.raises(InvalidKeyError, match=said) as caught:
        load_keys([file])
    assert str(file) in str(caught.value)


def test_signature_bundle_round_trips_and_ignores_unknown_fields(
    private: ec.EllipticCurvePrivateKey,
) -> None:
    """IMAGE-032."""
    both = (sign(private, BUSYBOX, None), sign(private, BUSYBOX, PAYLOAD))
    body = json.loads(encode_signature_bundle(both))
    assert decode_signature_bundle(json.dumps({**body, "later": 1}).encode(), "x") == both
    assert decode_signature_bundle(b'{"v":1}', "x") == ()


@pytest.mark.parametrize(
    "body",
    [
        b"", b"[]", b'{"signatures":5}', b'{"signatures":[5]}', b'{"signatures":[{}]}',
        b'{"signatures":[{"signature":"?"}]}', b'{"signatures":[{"signature":5}]}',
        b'{"signatures":[{"signature":"aaaa","payload":"?"}]}', b"x" * 3_000_000,
    ],
)  # fmt: skip
def test_malformed_signature_bundle_is_rejected(body: bytes) -> None:
    with pytest.raises(ImageRejectedError):
        decode_signature_bundle(body, "where")


def test_detached_signature_is_optional_but_must_be_readable_base64(tmp_path: Path) -> None:
    """IMAGE-032."""
    program = tmp_path / "app.wasm"
    assert read_detached_signatures(program) == ()
    assert signature_path(program).name == "app.wasm.sig"
    signature_path(program).write_text("c2lnbmVk\n")
    assert read_detached_signatures(program) == (Signature(b"signed"),)
    for content in ("?", "é"):
        signature_path(program).write_text(content)
        with pytest.raises(ImageRejectedError, match="not a signature in base64"):
            read_detached_signatures(program)
    signature_path(program).unlink()
    signature_path(program).mkdir()
    with pytest.raises(ImageRejectedError, match="Is a directory"):
        read_detached_signatures(program)
