"""Logins: what docker's file says, and how registries ask."""

import json
import os
from pathlib import Path
from typing import Any

import pytest
from roost.images.auth import AuthChallenge, Login, find_credentials, parse_auth_challenge
from roost.images.errors import ImageUnavailableError
from roost.images.reference import parse

APP = parse("oci://registry.example:5000/team/app:v1")
PAIR = "bGFnZXI6Z2VoZWltOjE="  # lager:geheim:1


def write(folder: Path, content: Any) -> Path:
    """Write a file of logins."""
    file = folder / "config.json"
    file.write_text(content if isinstance(content, str) else json.dumps(content))
    return file


@pytest.mark.parametrize(
    ("auths", "login"),
    [
        ({"registry.example:5000": {"auth": PAIR}}, Login("lager", "geheim:1")),
        ({"https://registry.example:5000/v2/": {"auth": PAIR}}, Login("lager", "geheim:1")),
        ({"registry.example:5000": {"username": "u", "password": "p"}}, Login("u", "p")),
        ({"registry.example:5000": {"auth": "dTo=", "identitytoken": "t"}}, Login("u", "", "t")),
        ({"registry.example": {"auth": PAIR}}, None),
        ({"registry.example:5000/other": {"auth": PAIR}}, None),
        ({}, None),
    ],
)
def test_credentials_are_matched_by_host_and_port(
    tmp_path: Path, auths: dict[str, Any], login: Login | None
) -> None:
    """IMAGE-011."""
    assert find_credentials(write(tmp_path, {"auths": auths}), APP) == login


def test_most_specific_credentials_entry_is_used(tmp_path: Path) -> None:
    """This matches Podman's behavior (IMAGE-011)."""
    host = "registry.example:5000"
    entries = {name: {"username": name, "password": "p"} for name in (host, f"{host}/team")}
    found = find_credentials(write(tmp_path, {"auths": entries}), APP)
    assert found is not None
    assert found.username == f"{host}/team"


def test_docker_hub_uses_special_credentials_key_and_api_host(tmp_path: Path) -> None:
    file = write(tmp_path, {"auths": {"https://index.docker.io/v1/": {"auth": PAIR}}})
    hub = parse("oci://docker.io/library/app")
    assert find_credentials(file, hub) == Login("lager", "geheim:1")
    assert hub.base_url() == "https://registry-1.docker.io/v2/library/app"


@pytest.mark.parametrize(
    ("content", "said"),
    [
        ("{", "not a JSON object"),
        ("[" * 10_000, "not a JSON object"),
        ("[]", "not a JSON object"),
        ({"auths": {"registry.example:5000": {"auth": "???"}}}, "not user:password in base64"),
        ({"auths": {"registry.example:5000": {"auth": "bm9ib2R5"}}}, "not user:password"),
        ({"auths": {"registry.example:5000": {"username": "\ud800"}}}, "half of a surrogate pair"),
        ({"credsStore": "\ud800"}, "half of a surrogate pair"),
        ({"credsStore": "desktop"}, "helper 'desktop' .* a service cannot run"),
        ({"credHelpers": {"registry.example:5000": "ecr"}}, "credential helper 'ecr'"),
    ],
)
def test_invalid_credentials_file_error_names_the_setting(
    tmp_path: Path, content: Any, said: str
) -> None:
    """IMAGE-011."""
    file = write(tmp_path, content)
    with pytest.raises(ImageUnavailableError, match=said) as caught:
        find_credentials(file, APP)
    assert "ROOST_REGISTRY_AUTH" in str(caught.value)


def test_missing_credentials_file_is_an_error_only_if_configured(tmp_path: Path) -> None:
    with pytest.raises(ImageUnavailableError, match="No such file"):
        find_credentials(tmp_path / "none.json", APP)
    assert find_credentials(None, APP) is None


def test_error_for_non_utf8_file_name_is_encodable(tmp_path: Path) -> None:
    """The message is published in the task state (WIRE-060)."""
    with pytest.raises(ImageUnavailableError, match="No such file") as caught:
        find_credentials(tmp_path / os.fsdecode(b"\xff.json"), APP)
    assert str(caught.value).encode().endswith(b"?.json: No such file or directory")


def test_non_object_entry_gives_empty_credentials(tmp_path: Path) -> None:
    """Docker leaves placeholder entries when it uses credential helpers."""
    assert find_credentials(write(tmp_path, {"auths": {APP.host: 5}}), APP) == Login()


def test_login_repr_hides_the_password() -> None:
    assert "geheim" not in repr(Login("lager", "geheim", "geheim"))
    assert Login("lager", "geheim:1").basic == f"Basic {PAIR}"


@pytest.mark.parametrize(
    ("headers", "challenge"),
    [
        (['Basic realm="here"'], AuthChallenge("basic", "here")),
        (
            ['Bearer realm="https://a/t",service="r",scope="repository:a,b:pull,push"'],
            AuthChallenge("bearer", "https://a/t", "r", "repository:a,b:pull,push"),
        ),
        (['bearer realm = "a \\"b\\"" , service=r'], AuthChallenge("bearer", 'a "b"', "r")),
        (['Basic realm="x", Bearer realm="https://a"'], AuthChallenge("bearer", "https://a")),
        (['Basic realm="x"', 'Bearer realm="https://a"'], AuthChallenge("bearer", "https://a")),
        (["Negotiate"], None),
        (["Basic"], AuthChallenge("basic")),
        ([], None),
    ],
)  # fmt: skip
def test_auth_challenge_parser_picks_the_strongest_scheme(
    headers: list[str], challenge: AuthChallenge | None
) -> None:
    """See RFC 9110, section 11.6.1."""
    assert parse_auth_challenge(headers) == challenge
