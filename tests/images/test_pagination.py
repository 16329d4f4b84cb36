"""Lists that a registry sends in several pieces, as it may (OCI Distribution 1.1)."""

import json

from roost.images.reference import parse
from roost.images.registry import MAX_TAGS, Registry
from roost.images.registry_options import RegistryOptions

from tests.support.registry import FakeRegistry

from .test_cosign3 import (
    OURS,
    WASM,
    bundle_of,
    is_signed_by_our_key,
    put_list,
    referrers_index,
    signatures,
    store_bundles,
)

LIST = f"/v2/app/tags/list?n={MAX_TAGS}"


def tags(registry: FakeRegistry) -> tuple[str, ...]:
    """Ask for the tags of ``app``."""
    with Registry(RegistryOptions(5.0), 1).open_repository(
        parse(f"oci://{registry.host}/app:v1")
    ) as visit:
        return visit.tags()


def put(registry: FakeRegistry, path: str, *names: str, then: str | None = None) -> None:
    """Let the registry answer with some tags."""
    registry.answers[path] = (200, json.dumps({"name": "app", "tags": names}).encode())
    if then is not None:
        registry.next[path] = f'<{then}>; rel="next"'


def test_tags_are_listed_across_all_pages(registry: FakeRegistry) -> None:
    """A registry behind a proxy may put an internal host in its next-page link."""
    put(registry, LIST, "a", "b", then="/v2/app/tags/list?last=b")
    put(registry, "/v2/app/tags/list?last=b", "c", then="http://inner.example/v2/app/tags/list?x=c")
    put(registry, "/v2/app/tags/list?x=c", "d")
    assert tags(registry) == ("a", "b", "c", "d")


def test_endless_pagination_stops_at_the_tag_or_page_limit(registry: FakeRegistry) -> None:
    put(registry, LIST, *map(str, range(MAX_TAGS - 1)), then=LIST)
    assert len(tags(registry)) == MAX_TAGS
    put(registry, LIST, then=LIST)
    assert tags(registry) == ()


def test_signature_on_a_later_page_is_found(registry: FakeRegistry) -> None:
    """IMAGE-035."""
    manifest = registry.push("app", "v1", WASM)
    (holder,) = store_bundles(registry, bundle_of(OURS, manifest), manifest=manifest)
    put_list(registry, manifest, referrers_index())
    first = f"/v2/app/referrers/sha256:{manifest}"
    registry.next[first] = f'<{first}?page=2>; rel="next"'
    registry.answers[f"{first}?page=2"] = (200, referrers_index(holder))
    assert is_signed_by_our_key(manifest, signatures(registry.host, manifest))
