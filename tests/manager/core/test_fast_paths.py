"""The shortcuts for large launches give the same results as the work that they skip."""

import json
from dataclasses import replace
from itertools import product

import pytest
from roost.chassis.storage.serialization import CheckedState, Serializer
from roost.manager.core.bindings import string_templates
from roost.manager.core.bindings.launch_expansion import expand_launch_message, read_launch_message
from roost.manager.core.dispatch import dispatcher
from roost.manager.core.fleet import proplet_records
from roost.manager.core.placement.proplet import Proplet, differ_only_in_tasks
from roost.protocol.task.presence import Presence, PresenceStatus

from tests.manager.world import EACH_BINDING, IMAGE, bindings_of, make_world

BUSY_PRESENCE = {"running": [{"task_id": "other", "attempt": 1}], "serving": ["other"]}
PRESENCES = (
    {},
    BUSY_PRESENCE,
    {"retain": True},
    {"labels": {"room": "attic"}},
    {"labels": {"room": "attic"}, **BUSY_PRESENCE},
    {"release": "2"},
    {"draining": True},
    {"boot_id": "b2"},
    {"status": "offline"},
    {"status": "asleep"},
)


@pytest.mark.parametrize("name", Presence.model_fields)
def test_presences_are_compared_by_every_field_but_the_task_lists(name):
    presence = Presence(proplet_id="p", status=PresenceStatus.ONLINE, boot_id="b")
    changed = presence.model_copy(update={name: object()})
    assert differ_only_in_tasks(presence, changed) is (name in ("running", "serving"))


def replay(presences, gap_s):
    """Return the states and messages after some presences, while a task waits for a label."""
    world = make_world()
    world.launch("t", selector={"room": "attic"})
    for fields in presences:
        world.presence("p", **fields)
        world.wait(gap_s)
    return world.states, world.retained, world.sent


@pytest.mark.parametrize("gap_s", [1, 40], ids=["online", "silent"])
def test_skipping_a_presence_changes_no_result(monkeypatch, gap_s):
    histories = list(product(PRESENCES, repeat=2))
    fast = [replay(history, gap_s) for history in histories]
    monkeypatch.setattr(Proplet, "is_only_refresh_of", lambda *_: False)
    monkeypatch.setattr(proplet_records, "_is_recorded", lambda *_: False)
    for history, result in zip(histories, fast, strict=True):
        assert result == replay(history, gap_s), history


def test_a_presence_that_only_lists_other_tasks_is_skipped(monkeypatch):
    world = make_world()
    world.presence("p")
    monkeypatch.setattr(dispatcher, "_apply_change", None)
    monkeypatch.setattr(proplet_records, "_store", None)
    world.presence("p", **BUSY_PRESENCE)
    assert world.get("proplet", "p").presence.serving == ("other",)


def test_shared_fields_are_rendered_once_per_message(monkeypatch):
    """Fields that depend on the element are rendered for each (BIND-013, BIND-024)."""
    binding = EACH_BINDING.replace('"{options}"', '"{options} {shards[each]} {each}"')
    rule, rendered = bindings_of(binding).launches[0], []
    text_of = string_templates._text_of
    monkeypatch.setattr(
        string_templates, "_text_of", lambda *args: rendered.append(args[0]) or text_of(*args)
    )
    for options in ("first", "second"):
        fields = {"id": "r", "image": IMAGE, "devices": ["a", "b"], "shards": {"a": 1, "b": 2}}
        message = read_launch_message(rule, json.dumps({**fields, "options": options}).encode())
        texts = [request.env["OPTIONS"] for request in expand_launch_message(rule, message)]
        assert texts == [f"{options} 1 a", f"{options} 2 b"]
    assert rendered.count("options") == 2


def test_only_the_changed_fields_of_a_task_are_checked():
    """A validator on `Task` would silently turn this off."""
    world = make_world()
    world.launch("t")
    task, serializer = world.get("task", "t"), Serializer(world.core.kinds, ())
    checked = serializer.check_state(("task", "t"), replace(task, message="waiting"), task)
    assert isinstance(checked, CheckedState)
