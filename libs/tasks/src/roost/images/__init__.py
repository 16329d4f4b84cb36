"""Resolving, pulling, pushing, signing and inspecting program images in OCI registries.

Proplets, the bridge, the manager and the CLI share this package. It does not use MQTT or tasks.

Exception hierarchy::

    ImageError
        ImageUnavailableError       the image could not be fetched
            ImageNotFoundError      because it does not exist
            DownloadCancelledError  because the fetch was cancelled
        ImageRejectedError          the image exists, but is invalid or not allowed
"""
