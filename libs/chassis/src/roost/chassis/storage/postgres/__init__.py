"""Service state in PostgreSQL, and the lease that elects one leader for each service.

    url, libpq, drivers         turn a URL into a connection
    database                    runs statements and translates the driver's errors
    lease                       holds the advisory lock, or waits for it as a standby
    schema, batch               define the tables, and the function that commits a batch
    store                       implements the store's port
    backend                     starts a service on its schema
    transfer                    copies a service's state to and from a SQLite file

pg8000 is imported by the first connection.
"""

from roost.chassis.storage.postgres.database import Database
from roost.chassis.storage.postgres.url import StoreUrl, parse_store_url

__all__ = ["Database", "StoreUrl", "parse_store_url"]
