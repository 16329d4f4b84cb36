"""Properties files as people save them."""

from pathlib import Path

import pytest
from roost.streaming.kafka_properties import InvalidPropertiesError, read_properties

JAAS = "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_values_are_literal(tmp_path: Path, encoding: str) -> None:
    text = "a=0\n# note\n\n ! note\n sasl.password = ä=#b: \\n\\ \na: 1"
    (tmp_path / "f").write_text(text, encoding, newline="\r\n")
    assert read_properties(tmp_path / "f") == {"a": "1", "sasl.password": "ä=#b: \\n\\"}


@pytest.mark.parametrize(
    "options", [" username='ann' password='a=; b';", ' \\\n  password="a=; b" \\\n  username=ann;']
)
def test_jaas_login_is_translated(tmp_path: Path, options: str) -> None:
    (tmp_path / "f").write_text(JAAS + options)
    assert read_properties(tmp_path / "f") == {"sasl.username": "ann", "sasl.password": "a=; b"}


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("a=1\nsasl.password hunter=2", "f:2: expected NAME=VALUE"),
        (f'{JAAS} username="a" password="hunter\\\\2";', "sasl.jaas.config must be"),
        ('sasl.jaas.config=a.Krb5LoginModule required key="hunter";', "sasl.jaas.config must be"),
        ("sasl.password=hunterä", "is not UTF-8"),
        pytest.param("hunter" * 20_000, "over 100,000 bytes", id="large"),
    ],
)
def test_errors_do_not_quote_the_file(tmp_path: Path, content: str, message: str) -> None:
    (tmp_path / "f").write_text(content, "latin-1")
    with pytest.raises(InvalidPropertiesError, match=message) as raised:
        read_properties(tmp_path / "f")
    assert "hunter" not in str(raised.value)
