"""`roost site test-alert` reports the answer of each channel."""

import json

import pytest
from roost.site.site_file import store_options
from roost.site.state_dir import StateDir

from tests.support.chat_services import SECRET, SLACK_URL, chat_services


@pytest.fixture
def chats(monkeypatch):
    with chat_services() as services:
        services.redirect(monkeypatch)
        yield services


def test_each_stored_channel_answers_and_a_failure_exits_with_1(roost, chats, tmp_path):
    state, urls = StateDir.at(tmp_path), [SLACK_URL, chats.webhook_url("a")]
    options = {"alert_command": "true", "alert_url": urls, "alert_site": "north"}
    store_options(state.site_file, options)
    chats.refusals["a"] = 404
    result = roost("site", "test-alert", "--state", tmp_path)
    assert result.out.splitlines() == [
        "command: delivered (exit code 0)",
        "slack: delivered (accepted)",
        "webhook: failed (HTTP 404 Not Found)",
    ]
    assert (result.code, "Roost north" in chats.texts("slack")[0]) == (1, True)

    other = roost("site", "test-alert", "--state", tmp_path, "--alert-url", chats.webhook_url("b"))
    assert (other.code, other.out) == (0, "webhook: delivered (HTTP 200 OK)\n")


def test_the_environment_is_used_and_never_quoted(roost, chats, monkeypatch):
    assert "no alert channel" in roost("site", "test-alert").err
    monkeypatch.setenv("ROOST_ALERT_URL", json.dumps([chats.webhook_url("a")]))
    assert roost("site", "test-alert", "--json").json == [
        {"channel": "webhook", "delivered": True, "answer": "HTTP 200 OK"}
    ]
    monkeypatch.setenv("ROOST_ALERT_URL", SECRET)
    result = roost("site", "test-alert")
    assert (result.code, SECRET in result.err) == (2, False)
