"""Imitations of alert receivers on loopback: a plain webhook, Slack, Discord and Teams.

`ChatServices.redirect` points Apprise's HTTP requests at them, and refuses every other host.

Sources:

* Slack accepts JSON and answers 200 with `ok`:
  https://docs.slack.dev/tools/python-slack-sdk/webhook
* Discord needs `content` of at most 2,000 characters or `embeds`, and pings the mentions in
  `content` by default: "Execute Webhook" in docs/resources/Webhook.md of
  https://github.com/discord/discord-api-docs
* Teams takes an Adaptive Card, as the attachment of a message:
  msteams-platform/webhooks-and-connectors/how-to/connectors-using.md of
  https://github.com/MicrosoftDocs/msteams-docs
"""

import json
import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

SECRET = "hunter2hunter2"
SLACK_URL = f"https://hooks.slack.com/services/T0000/B0000/{SECRET}"
DISCORD_URL = f"https://discord.com/api/webhooks/1234/{SECRET}"
TEAMS_URL = (
    "https://prod-1.westus.logic.azure.com:443/workflows/abc123/triggers/manual/paths/invoke"
    f"?api-version=2016-06-01&sig={SECRET}"
)
_SERVICE_BY_HOST = {
    urlsplit(url).hostname: name
    for name, url in {"slack": SLACK_URL, "discord": DISCORD_URL, "teams": TEAMS_URL}.items()
}


@dataclass(frozen=True)
class Delivery:
    """An accepted request, and the text that it shows."""

    path: str
    headers: Message
    body: bytes
    text: str


def _strings(value, key):
    """Yield the strings under `key`, at any depth of a JSON value."""
    if isinstance(value, dict):
        for name, item in value.items():
            yield from [item] if name == key and isinstance(item, str) else _strings(item, key)
    elif isinstance(value, list):
        for item in value:
            yield from _strings(item, key)


def _read(service, content_type, body):
    """Return a service's status code for a request, and the text that it shows."""
    if service not in _SERVICE_BY_HOST.values():
        return 200, body.decode()
    if not content_type.startswith("application/json"):
        return 400, ""
    payload = json.loads(body)
    if service == "discord":
        text = payload.get("content", "")
        return (204 if (text or payload.get("embeds")) and len(text) <= 2000 else 400), text
    text = "\n".join(_strings(payload, "text"))
    if service == "slack":
        return (200 if text else 400), text
    is_card = list(_strings(payload, "contentType")) == ["application/vnd.microsoft.card.adaptive"]
    return (200 if is_card and payload.get("type") == "message" else 400), text


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        services, name = self.server.services, self.path.split("/")[1]
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status, text = _read(name, self.headers["Content-Type"] or "", body)
        status = services.refusals.get(name, status)
        if status < 300:
            services.deliveries[name].append(Delivery(self.path, self.headers, body, text))
        answer = b"" if status == 204 else b"ok" if status < 300 else self.path.encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.send_header("Location", "/login")
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_):
        """Keep the test output clean."""


class ChatServices:
    """Receivers by name. `slack`, `discord` and `teams` are chats; any other is a plain webhook.

    Attributes:
        deliveries: The accepted requests of each receiver.
        refusals: The status code with which a receiver refuses everything. Tests may change it.
    """

    def __init__(self, port: int) -> None:
        self.port = port
        self.deliveries: dict[str, list[Delivery]] = defaultdict(list)
        self.refusals: dict[str, int] = {}

    def webhook_url(self, name: str) -> str:
        """Return the URL of a plain webhook, which contains `SECRET`."""
        return f"http://127.0.0.1:{self.port}/{name}/{SECRET}"

    def texts(self, name: str) -> list[str]:
        """Return the texts that a receiver has accepted."""
        return [delivery.text for delivery in self.deliveries[name]]

    def redirect(self, monkeypatch) -> None:
        """Redirect Apprise's requests in this process."""
        monkeypatch.setattr("requests.adapters.HTTPAdapter.send", redirected_send(self.port))

    def redirect_children(self, monkeypatch, folder: Path) -> None:
        """Redirect Apprise's requests in Python processes that start a new interpreter."""
        folder.mkdir(exist_ok=True)
        (folder / "sitecustomize.py").write_text(
            "import runpy, requests.adapters\n"
            f"redirect = runpy.run_path({__file__!r})['redirected_send']\n"
            f"requests.adapters.HTTPAdapter.send = redirect({self.port})\n"
        )
        monkeypatch.setenv("PYTHONPATH", str(folder), prepend=":")


def redirected_send(port: int):
    """Return a replacement for `HTTPAdapter.send` that connects only to a loopback port."""
    from requests.adapters import HTTPAdapter  # noqa: PLC0415 - plain webhooks do not need it

    send, service_by_host = HTTPAdapter.send, dict(_SERVICE_BY_HOST)

    def send_to_loopback(adapter, request, **options):
        host, _, path = request.url.partition("://")[2].partition("/")
        request.url = f"http://127.0.0.1:{port}/{service_by_host[host.partition(':')[0]]}/{path}"
        return send(adapter, request, **{**options, "proxies": {}})

    return send_to_loopback


@contextmanager
def chat_services() -> Iterator[ChatServices]:
    """Run the receivers on a free loopback port."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.services = ChatServices(server.server_port)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server.services
        finally:
            server.shutdown()
