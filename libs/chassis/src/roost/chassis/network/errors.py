"""The error for a connection through a site's public URL."""


class TunnelError(OSError):
    """A failure to connect through a public URL. It never contains the proxy's password.

    Attributes:
        why: The step that failed, and the proxy or server responsible.
        remedy: The suggested fix.
    """

    def __init__(self, why: str, remedy: str) -> None:
        super().__init__(f"{why}. {remedy}")
        self.why, self.remedy = why, remedy
