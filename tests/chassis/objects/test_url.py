"""Parsing of ROOST_BLOB_URL."""

import subprocess
import sys

import pytest
from roost.chassis.errors import InvalidSettingError
from roost.chassis.objects.url import BlobUrl, parse_blob_url


def test_bucket_prefix_and_options_are_parsed():
    """OBJ-001."""
    url = parse_blob_url("s3://roost/a/b/?endpoint=http://[::1]:8333&region=eu-west-1&grace_s=7")
    assert url == BlobUrl("roost", "a/b", "http://[::1]:8333", "eu-west-1", 7)
    assert url.location == "s3://roost/a/b"
    assert parse_blob_url("s3://roost/").location == "s3://roost"


@pytest.mark.parametrize(
    ("url", "problem"),
    [
        ("s3://key:hunter2@roost/site", "credentials belong in AWS_ACCESS_KEY_ID"),
        ("s3://roost?endpoint=http://key:hunter2@host", "credentials belong in"),
        ("s3://roost?endpoint=http://key:hunter2%40host", "the endpoint must be"),
        ("s3://roost?secret=hunter2", "the options are endpoint, region, grace_s"),
        ("s3://roost?region=a&region=hunter2", "each once"),
        ("s3://roost?region=hunter2/x", "the region must"),
        ("s3://roost?endpoint=", "with a value"),
        ("s3://roost?endpoint=hunter2:8333", "the endpoint must be"),
        ("s3://roost?endpoint=http://host:hunter2", "not a URL"),
        ("s3://roost?grace_s=0", "grace_s must be"),
        ("https://hunter2/roost", "must start with s3://"),
        ("s3://Hunter2", "the bucket name"),
        ("s3://roost/../hunter2", "the prefix"),
        ("s3://[hunter2", "not a URL"),
    ],
)
def test_malformed_url_is_rejected_without_leaking_credentials(url, problem):
    """OBJ-002."""
    with pytest.raises(InvalidSettingError, match=problem) as raised:
        parse_blob_url(url)
    assert "hunter2" not in str(raised.value).lower()
    assert raised.value.__context__ is None


def test_a_missing_library_names_the_extra(monkeypatch):
    """OBJ-001."""
    monkeypatch.delitem(sys.modules, "roost.chassis.objects.s3", raising=False)
    for module in ("botocore", "botocore.session"):
        monkeypatch.setitem(sys.modules, module, None)
    with pytest.raises(InvalidSettingError, match="the `s3` extra"):
        parse_blob_url("s3://roost").connect()


def test_the_library_is_not_imported_without_the_url():
    """OBJ-001."""
    code = "import sys, roost.chassis.service; sys.exit('botocore' in sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)
