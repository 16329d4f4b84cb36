"""Image exceptions. The package docstring shows the hierarchy."""


class ImageError(Exception):
    """An image cannot be used. The message names the image, the cause and the fix.

    The message is always encodable as UTF-8, as task states require, even if it includes a file
    name or a registry response that is not.
    """

    def __init__(self, message: str) -> None:
        super().__init__(message.encode(errors="replace").decode())


class ImageUnavailableError(ImageError):
    """The image could not be fetched from the location in its reference."""


class ImageNotFoundError(ImageUnavailableError):
    """The registry reported that the image does not exist."""


class ImageRejectedError(ImageError):
    """The image exists, but is invalid or not allowed."""
