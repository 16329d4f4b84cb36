"""Brings alerts to a person: by a command of theirs, or to a web address."""

import os
import ssl
import subprocess
from collections.abc import Callable
from datetime import datetime
from typing import Final

from roost.chassis.logs import get_logger
from roost.manager.core.effects import Alert

TRIED_S: Final = 86_400.0
"""So long an alert is tried: what took the board may have taken the line out as well."""
_PAUSES_S: Final = (5.0, 300.0)
_TIMEOUT_S: Final = 60.0
_MAX_TEXT: Final = 500


class Alerts:
    """Sends alerts, one after the other."""

    def __init__(
        self,
        command: str | None,
        url: str | None,
        clock: Callable[[], float],
        pause: Callable[[float], bool],
    ) -> None:
        """Prepare.

        Args:
            command: For the shell; gets the text as its input, and as ``ROOST_ALERT``.
            url: Gets the text by POST.
            clock: Seconds.
            pause: Waits so many seconds; True: the process ends.
        """
        self._ways = [
            *([] if command is None else [lambda text: _run(command, text)]),
            *([] if url is None else [lambda text: _post(url, text)]),
        ]
        self._clock, self._pause = clock, pause

    def send(self, alert: Alert) -> None:
        """Send an alert by each way, again and again until it is out.

        Raises:
            InterruptedError: the process ends first; the next one sends it.
        """
        text = in_words(alert)
        for way in self._ways:
            self._send(way, text)

    def _send(self, way: Callable[[str], None], text: str) -> None:
        until, pause_s = self._clock() + TRIED_S, _PAUSES_S[0]
        while True:
            try:
                way(text)
            except (OSError, ValueError, subprocess.SubprocessError) as error:
                why = _why(error)
            else:
                get_logger().info("alert.sent", text=text)
                return
            if self._clock() >= until:
                get_logger().error("alert.given_up", text=text, why=why)
                return
            get_logger().warning("alert.unsent", text=text, why=why, again_in_s=pause_s)
            if self._pause(pause_s):
                raise InterruptedError(text)
            pause_s = min(2 * pause_s, _PAUSES_S[1])


def in_words(alert: Alert) -> str:
    """Return one line with board, cause, since when, and what helps."""
    since = ""
    if alert.since is not None:
        since = f" since {datetime.fromtimestamp(alert.since).astimezone():%Y-%m-%d %H:%M}"
    why = f": {alert.why}" if alert.why else ""
    cure = f". {alert.cure}" if alert.cure else ""
    return f"{alert.proplet} {alert.what}{since}{why}{cure}"


def _run(command: str, text: str) -> None:
    # The manager's settings have passwords in them.
    env = {name: value for name, value in os.environ.items() if not name.startswith("ROOST_")}
    subprocess.run(  # noqa: S602 - the operator's own line, with pipes and variables
        command,
        shell=True,
        input=text + "\n",
        env={**env, "ROOST_ALERT": text},
        text=True,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        timeout=_TIMEOUT_S,
        check=True,
    )


def _post(url: str, text: str) -> None:
    """POST the text, with any credentials in the URL as basic authentication.

    Redirects are not followed: they often lead to a login page, which would count as success.

    Raises:
        OSError: Unless the response is 2xx. The message omits the URL's credentials and path.
    """
    import httpx  # noqa: PLC0415 - most managers never need it in memory

    try:
        response = httpx.post(
            url,
            content=text.encode(),
            headers={"Content-Type": "text/plain; charset=utf-8"},
            timeout=_TIMEOUT_S,
            verify=ssl.create_default_context(),  # The system's CAs, including private ones.
        )
    except httpx.InvalidURL:
        raise OSError(
            "the alert URL is invalid; in a password, write / as %2F, ? as %3F and # as %23"
        ) from None
    except (httpx.HTTPError, ImportError) as error:  # ImportError: a SOCKS proxy is configured.
        raise OSError(f"{type(error).__name__}: {error}") from None
    status = f"HTTP {response.status_code} {response.reason_phrase}"
    if response.next_request is not None:
        target = response.next_request.url
        raise OSError(
            f"{status}: the alert URL redirects to {target.scheme}://{target.netloc.decode()}/...; "
            "use the final URL instead (`curl -i -X POST URL` shows it as Location)"
        )
    if not response.is_success:
        raise OSError(status)


def _why(error: Exception) -> str:
    """Say what went wrong without the command or address, which may have a password in it."""
    if isinstance(error, subprocess.CalledProcessError):
        return f"exit code {error.returncode}: {str(error.stderr).strip()[-_MAX_TEXT:]}"
    if isinstance(error, subprocess.TimeoutExpired):
        return f"it still ran after {_TIMEOUT_S:g} s"
    return str(error)[:_MAX_TEXT]
