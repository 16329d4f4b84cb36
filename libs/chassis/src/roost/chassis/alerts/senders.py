"""Delivery of one alert to a shell command or a plain webhook."""

import logging
import os
import re
import ssl
import subprocess
from typing import Final
from urllib.parse import quote

from roost.chassis.errors import ChassisError

TIMEOUT_S: Final = 60.0
_MAX_ERROR_CHARS: Final = 300
_URL_LOGGERS: Final = ("httpx", "httpcore", "apprise", "urllib3", "requests_oauthlib", "oauthlib")
_NO_OUTPUT: Final = logging.NullHandler()


class DeliveryError(ChassisError):
    """A channel did not accept an alert. The message has no secret, so everyone may read it.

    Attributes:
        output: A command's error output, without URLs. It may quote a token, so only the log and
            the operator's terminal show it.
    """

    def __init__(self, reason: str, output: str = "") -> None:
        super().__init__(reason[:_MAX_ERROR_CHARS])
        self.output = re.sub(r"(?<=://)\S+", "...", output).strip()[-_MAX_ERROR_CHARS:]

    @property
    def details(self) -> str:
        """The message, followed by `output`."""
        return f"{self}: {self.output}" if self.output else str(self)


def silence_url_loggers() -> None:
    """Keep the records of the libraries that log whole URLs from reaching any log."""
    for logger in map(logging.getLogger, _URL_LOGGERS):
        logger.setLevel(logging.WARNING)  # Failures are classified by Apprise's warnings.
        logger.propagate = False
        logger.addHandler(_NO_OUTPUT)


def run_command(command: str, site: str, text: str) -> str:
    """Pass an alert to a shell command, and return its answer.

    Raises:
        DeliveryError: Unless the command exits with 0.
    """
    # A service's settings contain passwords.
    env = {name: value for name, value in os.environ.items() if not name.startswith("ROOST_")}
    try:
        result = subprocess.run(  # noqa: S602 - the operator's own line, with pipes and variables
            command,
            shell=True,
            input=text + "\n",
            env={**env, "ROOST_ALERT": text, "ROOST_ALERT_SITE": site},
            text=True,
            errors="replace",
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            timeout=TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise DeliveryError(f"timed out after {TIMEOUT_S:g} s") from None
    except (OSError, ValueError) as error:
        raise DeliveryError(f"the command cannot start: {error}") from None
    if result.returncode:
        raise DeliveryError(f"exit code {result.returncode}", result.stderr)
    return "exit code 0"


def post_text(url: str, site: str, text: str) -> str:
    """POST an alert's text to a webhook, and return its answer.

    Credentials in the URL are sent as basic authentication. Redirects are not followed: they often
    lead to a login page, which would count as success.

    Raises:
        DeliveryError: Unless the response is 2xx.
    """
    import httpx  # noqa: PLC0415 - most services never need it in memory

    silence_url_loggers()
    name = quote(site, safe="/ ", errors="replace").strip()
    headers = {"Content-Type": "text/plain; charset=utf-8", "X-Roost-Site": name}
    if "?" not in url:  # ntfy shows this header, which must not replace a title in the query.
        headers["X-Title"] = f"Roost {name}".strip()
    try:
        response = httpx.post(
            url,
            content=text.encode(),
            headers=headers,
            timeout=TIMEOUT_S,
            verify=ssl.create_default_context(),  # The system's CAs, including private ones.
        )
    except (httpx.InvalidURL, UnicodeError):
        raise DeliveryError(
            "the alert URL is invalid; in a password, write / as %2F, ? as %3F and # as %23"
        ) from None
    except httpx.ProtocolError:  # Its message quotes the response, which may echo the request.
        raise DeliveryError("the server did not answer with valid HTTP") from None
    except (httpx.HTTPError, ImportError) as error:  # ImportError: a SOCKS proxy is configured.
        raise DeliveryError(f"{type(error).__name__}: {error}") from None
    code = response.status_code
    status = f"HTTP {code} {httpx.codes.get_reason_phrase(code)}".strip()
    if response.next_request is not None:
        target = response.next_request.url
        raise DeliveryError(
            f"{status}: the alert URL redirects to {target.scheme}://{target.netloc.decode()}/...; "
            "use the final URL instead (`curl -i -X POST URL` shows it as Location)"
        )
    if not response.is_success:
        raise DeliveryError(status)
    return status
