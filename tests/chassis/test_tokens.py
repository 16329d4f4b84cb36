"""One-time tokens, for boards and phones alike."""

import re

from pydantic import TypeAdapter
from roost.chassis.one_time_tokens import digest, make_token
from roost.wire.ids import TOKEN_PATTERN, Token


def test_tokens_are_unique_match_the_protocol_and_are_hidden_by_the_digest() -> None:
    """JOIN-002."""
    made = {make_token() for _ in range(100)}
    assert len(made) == 100
    for token in made:
        assert re.fullmatch(TOKEN_PATTERN, token)
        assert TypeAdapter(Token).validate_python(token) == token
        assert token not in digest(token)
    assert len({digest(token) for token in made}) == 100
