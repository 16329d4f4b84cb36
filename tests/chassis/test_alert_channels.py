"""Each type of alert channel receives its own format, and leaks no secret of its URL."""

import json
import logging
import sys
from email import message_from_string
from unittest.mock import patch

import pytest
from roost.chassis.alerts.channels import create_channels
from roost.chassis.alerts.senders import DeliveryError
from roost.chassis.alerts.settings import AlertSettings
from roost.chassis.service import load_settings

from tests.support.chat_services import DISCORD_URL, SECRET, SLACK_URL, TEAMS_URL, chat_services

COMMAND = "`roost model promote my_model@3 --state a_b`"
MENTIONS = ("<!channel>", "@everyone", "x@here", "<@U123>", "<@&42>", "<at>Ann</at>")
HOSTILE = f"{' '.join(MENTIONS)} ``` *bold* [login](https://evil.example) <b>x</b>. {COMMAND}"
CHATS = {"slack": SLACK_URL, "discord": DISCORD_URL, "teams": TEAMS_URL}


@pytest.fixture
def chats(monkeypatch):
    with chat_services() as services:
        services.redirect(monkeypatch)
        yield services


def deliver(url, text="roof is offline"):
    (channel,) = create_channels(AlertSettings(alert_url=url, alert_site="north"))
    return channel.deliver(text)


def refusal(url):
    with pytest.raises(DeliveryError) as raised:
        deliver(url)
    assert SECRET not in raised.value.details
    return str(raised.value)


def test_a_plain_webhook_gets_the_unchanged_text_and_the_site_in_a_header(chats):
    """WIRE-123."""
    url = chats.webhook_url("a").replace("//", "//me:a%2Fb@") + ",https://b"
    assert deliver(url, HOSTILE) == "HTTP 200 OK"
    (delivery,) = chats.deliveries["a"]
    assert (delivery.text, delivery.path) == (HOSTILE, f"/a/{SECRET},https://b")
    names = ("Content-Type", "Authorization", "X-Roost-Site", "X-Title")
    expected = ["text/plain; charset=utf-8", "Basic bWU6YS9i", "north", "Roost north"]
    assert [delivery.headers[name] for name in names] == expected


def test_a_command_gets_the_text_and_the_site_but_no_password(tmp_path, monkeypatch):
    monkeypatch.setenv("ROOST_PASSWORD", "secret")
    file = tmp_path / "received"
    command = f'cat > {file}; echo "$ROOST_ALERT/$ROOST_ALERT_SITE/$ROOST_PASSWORD" >> {file}'
    create_channels(AlertSettings(alert_command=command, alert_site="north"))[0].deliver("text")
    assert file.read_text() == "text\ntext/north/\n"


def test_a_commands_output_is_kept_out_of_the_public_reason():
    """Viewers read problems, and a command's error may quote a token."""
    command = f"echo token for https://h/{SECRET} >&2; exit 3"
    with pytest.raises(DeliveryError, match=r"^exit code 3$") as raised:
        create_channels(AlertSettings(alert_command=command))[0].deliver("text")
    assert raised.value.details == "exit code 3: token for https://..."


@pytest.mark.parametrize("name", CHATS)
@pytest.mark.extra
def test_a_chat_gets_the_site_and_a_readable_command_but_no_mention(chats, name):
    """WIRE-123."""
    deliver(CHATS[name], HOSTILE)
    (text,) = chats.texts(name)
    shown = text.replace("\\", "") if name == "teams" else text  # Markdown's escapes.
    assert "Roost north" in shown
    assert COMMAND in shown
    assert not [mention for mention in MENTIONS if mention in shown]


@pytest.mark.extra
def test_markup_is_inert_in_each_chat(chats):
    for url in CHATS.values():
        deliver(url, HOSTILE)
    (slack,), (discord,), (teams,) = map(chats.texts, CHATS)
    blocks = json.loads(chats.deliveries["slack"][0].body)["attachments"][0]["blocks"]
    assert {block["text"]["type"] for block in blocks if "text" in block} == {"plain_text"}
    assert "<" not in slack
    title, code, rest = discord.split("```")
    assert (title.strip(), "*bold*" in code, rest) == ("Roost north", True, "")
    assert not [markup for markup in ("*bold*", "](", "<b>", "https://") if markup in teams]


@pytest.mark.extra
def test_an_email_names_the_site_and_is_plain_text():
    with patch("smtplib.SMTP") as smtp:
        smtp.return_value.sendmail.return_value = {}
        deliver("mailto://127.0.0.1?from=roost@example.org&to=ops@example.org", HOSTILE)
    message = message_from_string(smtp.return_value.sendmail.call_args.args[2])
    (body,) = (part for part in message.walk() if not part.is_multipart())
    assert (message["Subject"], body.get_content_type()) == ("Roost north", "text/plain")
    assert body.get_payload(decode=True).decode() == HOSTILE


@pytest.mark.extra
def test_a_long_alert_fits_discord_and_keeps_its_fix(chats):
    deliver(DISCORD_URL, "@everyone " * 500 + COMMAND)
    assert COMMAND in chats.texts("discord")[0]


@pytest.mark.parametrize(
    ("url", "name", "path"),
    [
        (f"slack://T0/B0/{SECRET}", "slack", f"/services/T0/B0/{SECRET}"),
        (f"https://hooks.slack.com/triggers/T0/1/{SECRET}", "slack", "/triggers/T0/1/"),
        (f"https://ptb.discord.com/api/v10/webhooks/1/{SECRET}?thread_id=7", "discord", "id=7"),
    ],
)
@pytest.mark.extra
def test_other_spellings_reach_the_chat(chats, url, name, path):
    deliver(url)
    assert path in chats.deliveries[name][0].path


@pytest.mark.parametrize("status", [302, 404])
@pytest.mark.parametrize("name", ["webhook", *CHATS])
@pytest.mark.extra
def test_a_refusal_gives_its_status_and_logs_no_secret(chats, caplog, capfd, name, status):
    """WIRE-124."""
    caplog.set_level(logging.DEBUG)
    chats.refusals[name] = status
    assert refusal(CHATS.get(name) or chats.webhook_url(name)).startswith(f"HTTP {status}")
    assert SECRET not in caplog.text + str(capfd.readouterr())


@pytest.mark.parametrize(
    ("url", "advice"),
    [
        (f"http://127.0.0.1:{SECRET}/x@127.0.0.1/", "%2F"),
        (f"slak://{SECRET}", "Apprise's documentation"),
        (f"https://a.webhook.office.com/webhookb2/{SECRET}", "Workflows"),
    ],
)
@pytest.mark.extra
def test_an_unusable_url_gives_advice(chats, url, advice):
    assert advice in refusal(url)


def test_without_apprise_only_its_urls_fail(chats, monkeypatch):
    monkeypatch.setitem(sys.modules, "apprise", None)
    assert "pip install apprise" in refusal(SLACK_URL)
    assert deliver(chats.webhook_url("a"))


def test_settings_name_their_channels_and_show_no_secret(monkeypatch, capsys):
    """WIRE-124."""
    urls = json.dumps([f"https://a/{SECRET}", SLACK_URL, "https://b", "https://b"])
    settings = AlertSettings(alert_command="true", alert_url=urls)
    channels = create_channels(settings)
    assert [channel.name for channel in channels] == ["command", "webhook", "slack", "webhook-2"]
    assert SECRET not in f"{settings!r} {settings.model_dump_json()} {channels}"
    for invalid in (f"ntfy.sh/{SECRET}", urls[:-1]):
        monkeypatch.setenv("ROOST_ALERT_URL", invalid)
        with pytest.raises(SystemExit):
            load_settings(AlertSettings)
        error = capsys.readouterr().err
        assert ("ROOST_ALERT_URL: " in error, SECRET in error) == (True, False)
