"""An owner's list of the users who may ask (DICT-022)."""

import pytest
from roost.proplet.core.data_grants import InvalidRulesError, read_grants
from roost.proplet.core.mount_rules import MountRules
from roost.proplet.core.terms_announcement import announce_terms
from roost.proplet.errors import DataRefusedError
from roost.protocol.task.request import TaskSpec

ENTRY = '[[allow]]\nmount = "m"\nimages = ["program:x"]\ntopics = ["#"]\n'


def bind(names: str, user: str | None) -> None:
    grants = read_grants("rules", f"{ENTRY}{ENTRY}requesters = {names}".encode())
    guard = MountRules(grants).guard(["m"]).admit("program:x")
    guard.bind(TaskSpec(image="program:x", requested_by=user))


def test_a_list_is_announced_without_any_other_term() -> None:
    rules = MountRules(read_grants("rules", f'{ENTRY}requesters = ["alice"]'.encode()))
    [policy] = announce_terms(rules, {"m": ["m"]}).policies["m"]
    assert policy.requesters == ("alice",)


def test_a_listed_user_is_admitted() -> None:
    bind('["alice", "bob"]', "alice")


@pytest.mark.parametrize(("names", "user"), [('["a"]', "b"), ('["a"]', None), ("[]", "a")])
def test_anyone_else_is_refused_despite_an_entry_without_a_list(names: str, user: str) -> None:
    with pytest.raises(DataRefusedError, match="does not accept requests from"):
        bind(names, user)


@pytest.mark.parametrize("names", ['"alice"', '["alice smith"]'])
def test_an_invalid_list_is_an_error(names: str) -> None:
    with pytest.raises(InvalidRulesError, match="rules:9"):
        bind(names, "alice")
