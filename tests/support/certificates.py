"""Certificates that are about to expire."""

from datetime import UTC, datetime, timedelta

from roost.site.tls import certificates


def write_certificate(file, days_left):
    """Write a CA certificate that expires in a number of days."""
    now = datetime.now(UTC)
    lifetime = certificates.valid_until(certificates.create_ca("site", now).certificate) - now
    issued = now - lifetime + timedelta(days=days_left)
    file.write_bytes(certificates.create_ca("site", issued).certificate)
