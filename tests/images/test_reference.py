"""References of registries' images."""

import pytest
from pydantic import TypeAdapter
from roost.images.errors import ImageRejectedError
from roost.images.reference import MAX_REPOSITORY, ImageReference, parse
from roost.protocol.task.field_types import ImageRef


@pytest.mark.parametrize(
    ("text", "reference"),
    [
        ("oci://host/name", ImageReference("host", "name", None, None)),
        ("oci://host:5000/a/b-c:v1.0", ImageReference("host:5000", "a/b-c", "v1.0", None)),
        (f"oci://h/n@sha256:{'a' * 64}", ImageReference("h", "n", None, "a" * 64)),
        (f"oci://[::1]:5/n:t@sha256:{'a' * 64}", ImageReference("[::1]:5", "n", "t", "a" * 64)),
    ],
)
def test_reference_is_parsed_into_host_name_tag_and_digest(
    text: str, reference: ImageReference
) -> None:
    """A digest takes precedence over a tag, and the default is `latest`."""
    assert parse(text) == reference
    wanted = f"sha256:{reference.digest}" if reference.digest else reference.tag or "latest"
    assert reference.tag_or_digest == wanted


def test_repository_length_limit_leaves_room_for_the_digest() -> None:
    """Regression: a longer reference resolved, but its task could not be stored (IMAGE-002)."""
    host = "registry.example"
    name = "a" * (MAX_REPOSITORY - len(host) - 1)
    longest = parse(f"oci://{host}/{name}:{'t' * 128}").pinned("0" * 64)
    assert TypeAdapter(ImageRef).validate_python(str(longest)) == str(longest)
    with pytest.raises(ImageRejectedError, match="a shorter repository name"):
        parse(f"oci://{host}/{name}b:v1")


@pytest.mark.parametrize(
    "text",
    ["oci://host", "oci://host/", "oci://host/Upper", "oci://host/n@sha256:12", "oci://host/n:t:u",
     "oci:///n", "oci://host/../n", "oci://host/n?x=1", "oci://us er@host/n", "oci://host/n:"],
)  # fmt: skip
def test_malformed_references_are_rejected(text: str) -> None:
    with pytest.raises(ImageRejectedError, match="not an image reference"):
        parse(text)


@pytest.mark.parametrize(
    ("host", "plain", "scheme"),
    [
        ("localhost:5000", (), "http"),
        ("127.0.0.1", (), "http"),
        ("[::1]:80", (), "http"),
        ("registry:5000", (), "https"),
        ("registry:5000", ("registry:5000",), "http"),
        ("registry:5000", ("registry",), "http"),
        ("localhost.example.org", (), "https"),
    ],
)
def test_plain_http_is_used_only_for_loopback_and_listed_hosts(
    host: str, plain: tuple[str, ...], scheme: str
) -> None:
    """GUEST-002."""
    base = parse(f"oci://{host}/n").base_url(frozenset(plain))
    assert base == f"{scheme}://{host}/v2/n"
