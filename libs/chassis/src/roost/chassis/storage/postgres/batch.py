"""The changes of one transaction, collected in memory and committed in one statement.

A statement for each change would cost a network exchange each. Instead, the batch passes one array
for each column to a function in the service's schema, which every leader defines when it starts.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from roost.chassis.audit import ACCEPTED
from roost.chassis.core import Key
from roost.chassis.storage.audit_trail import ENTRY_FIELDS
from roost.chassis.storage.port import MAX_CRASH_RECORDS, MAX_DEAD_LETTERS, PROCESS, RetainedRow
from roost.chassis.storage.postgres.arrays import array_type, encode_array
from roost.chassis.storage.postgres.database import Database
from roost.chassis.storage.postgres.schema import index_key

INSERT_ENTRY, COUNT_ENTRY, SET_OUTCOME, SET_TASK, EXPIRE_ENTRIES = range(5)
"""The operations on the audit trail."""

_ARRAYS: Final = {
    "removed": {"kind": "text", "id": "text"},
    "entities": {"position": "bigint", "kind": "text", "id": "text", "body": "bytea"},
    "outbox": {"id": "bigint", "kind": "text", "body": "bytea", "payload": "bytea"},
    "done": {"id": "bigint"},
    "timers": {"key": "text", "at": "float8"},
    "retained": {
        "position": "bigint",
        "topic": "text",
        "body": "bytea",
        "payload": "bytea",
        "expires": "float8",
    },
    "letters": {"at": "float8", "event": "text", "error": "text"},
    "deaths": {"name": "text", "started": "bigint"},
    "audit": {"operation": "bigint", "at": "float8", **dict.fromkeys(ENTRY_FIELDS, "text")},
}
"""The columns of each kind of change. Each is a parameter, such as `entities_body`, or NULL."""
_AUDIT_COLUMNS: Final = ", ".join(f'"{name}"' for name in ENTRY_FIELDS)


def _rows(name: str) -> str:
    """Return the SQL for one kind of change as a table named `c`."""
    # In a select list, `unnest` streams its rows. In a FROM clause, it would copy each array.
    columns = ", ".join(f'unnest({name}_{column}) AS "{column}"' for column in _ARRAYS[name])
    return f"(SELECT {columns}) AS c"


_PARAMETERS: Final = {
    f"{name}_{column}": array_type(type_)
    for name, columns in _ARRAYS.items()
    for column, type_ in columns.items()
}
_CALL: Final = (
    f"SELECT commit_batch(:term, :clock, {', '.join(f':{name}' for name in _PARAMETERS)})"
)
# Plans are made once, often while the tables are empty, so they must not scan a whole table.
_FUNCTION: Final = f"""
DROP FUNCTION IF EXISTS commit_batch;
CREATE FUNCTION commit_batch(
    leader_term bigint, leader_clock float8,
    {", ".join(f"{name} {type_}" for name, type_ in _PARAMETERS.items())}
) RETURNS void LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off
AS $$
DECLARE
    r record;
    latest bigint;
BEGIN
    UPDATE meta SET clock = leader_clock, clock_at = statement_timestamp()
        WHERE term = leader_term;
    IF NOT FOUND THEN
        RAISE 'another process has taken over this service';
    END IF;
    IF removed_id IS NOT NULL THEN
        FOR r IN SELECT * FROM {_rows("removed")} LOOP
            DELETE FROM entities WHERE kind = r.kind AND {index_key("id")} = {index_key("r.id")};
        END LOOP;
    END IF;
    IF entities_id IS NOT NULL THEN
        INSERT INTO entities SELECT position, kind, id, body FROM {_rows("entities")}
            ON CONFLICT (kind, {index_key("id")}) DO UPDATE SET body = excluded.body;
    END IF;
    IF outbox_id IS NOT NULL THEN
        INSERT INTO outbox SELECT id, kind, body, payload FROM {_rows("outbox")};
    END IF;
    IF done_id IS NOT NULL THEN
        DELETE FROM outbox WHERE id = ANY (done_id);
    END IF;
    IF timers_key IS NOT NULL THEN
        WITH changes AS (SELECT * FROM {_rows("timers")}), cleared AS (
            DELETE FROM timers
            WHERE {index_key("key")} =
                ANY (ARRAY(SELECT {index_key("key")} FROM changes WHERE at IS NULL))
        )
        INSERT INTO timers SELECT key, at FROM changes WHERE at IS NOT NULL
            ON CONFLICT ({index_key("key")}) DO UPDATE SET at = excluded.at;
    END IF;
    IF retained_topic IS NOT NULL THEN
        WITH changes AS (SELECT * FROM {_rows("retained")}), cleared AS (
            DELETE FROM retained
            WHERE {index_key("topic")} =
                ANY (ARRAY(SELECT {index_key("topic")} FROM changes WHERE body IS NULL))
        )
        INSERT INTO retained
            SELECT position, topic, body, payload, expires FROM changes WHERE body IS NOT NULL
            ON CONFLICT ({index_key("topic")}) DO UPDATE SET position = excluded.position,
                body = excluded.body, payload = excluded.payload, expires_at = excluded.expires_at;
    END IF;
    IF letters_at IS NOT NULL THEN
        INSERT INTO set_aside
            SELECT (SELECT coalesce(max(id), 0) FROM set_aside) + row_number() OVER (),
                at, event, error FROM {_rows("letters")};
        DELETE FROM set_aside WHERE id <= (SELECT max(id) FROM set_aside) - {MAX_DEAD_LETTERS};
    END IF;
    IF deaths_name IS NOT NULL THEN
        FOR r IN SELECT * FROM {_rows("deaths")} LOOP
            IF r.started = 1 THEN
                INSERT INTO deaths VALUES ((SELECT coalesce(max(id), 0) + 1 FROM deaths), r.name, 1)
                    ON CONFLICT (name) DO UPDATE SET times = deaths.times + 1;
            ELSE
                DELETE FROM deaths WHERE name = r.name;
            END IF;
        END LOOP;
        DELETE FROM deaths
            WHERE name != '{PROCESS}' AND id <= (SELECT max(id) FROM deaths) - {MAX_CRASH_RECORDS};
    END IF;
    IF audit_operation IS NULL THEN
        RETURN;
    END IF;
    FOR r IN SELECT * FROM {_rows("audit")} LOOP
        IF r.operation IN ({COUNT_ENTRY}, {SET_OUTCOME}, {SET_TASK}) THEN
            SELECT id INTO latest FROM audit WHERE sha256(key) = sha256(r.key) AND key IS NOT NULL
                ORDER BY id + 0 DESC LIMIT 1;  -- The sum rules out a scan of the primary key.
        END IF;
        IF r.operation = {INSERT_ENTRY} OR r.operation = {COUNT_ENTRY} AND latest IS NULL THEN
            INSERT INTO audit (id, at, {_AUDIT_COLUMNS}) VALUES (
                (SELECT coalesce(max(id), 0) + 1 FROM audit), r.at,
                {", ".join(f'r."{name}"' for name in ENTRY_FIELDS)}
            );
        ELSIF r.operation = {COUNT_ENTRY} THEN
            UPDATE audit SET times = times + 1 WHERE id = latest;
        ELSIF r.operation = {SET_OUTCOME} THEN
            UPDATE audit SET outcome = r.outcome, detail = r.detail,
                subject = coalesce(nullif(r.subject, ''), subject),
                batch = coalesce(nullif(r.batch, ''), batch)
                WHERE id = latest AND outcome = '{ACCEPTED}';
        ELSIF r.operation = {SET_TASK} AND latest IS NOT NULL THEN
            INSERT INTO audit_tasks AS t VALUES (latest, r.subject, r."user", r.outcome, r.detail)
                ON CONFLICT (entry, sha256(task)) DO UPDATE SET outcome = excluded.outcome,
                reason = excluded.reason, devices = CASE
                    WHEN position(' ' || excluded.devices || ' ' IN ' ' || t.devices || ' ') > 0
                    THEN t.devices ELSE btrim(t.devices || ' ' || excluded.devices, ' ') END;
        ELSIF r.operation = {EXPIRE_ENTRIES} THEN
            latest := coalesce((SELECT id FROM audit WHERE at >= r.at ORDER BY id LIMIT 1),
                               (SELECT max(id) + 1 FROM audit), 0);
            DELETE FROM audit WHERE id < latest;
            DELETE FROM audit_tasks WHERE entry < latest;
        END IF;
    END LOOP;
END $$
"""  # noqa: S608 - constants


def define_commit_function(database: Database) -> None:
    """Define this release's commit function in the connection's default schema."""
    database.script(_FUNCTION)


@dataclass(slots=True)
class Batch:
    """The changes of one transaction.

    Attributes:
        removed: The entities to delete before `entities` are written.
        entities: The JSON of each changed entity, with new ones in the order of their creation.
        outbox: The ID, kind, JSON and payload of each new outbox entry.
        done: The outbox entries to delete.
        timers: The due time of each changed timer; None deletes.
        retained: The retained messages in publishing order; None deletes.
        letters: The time, event and error of each dead letter.
        deaths: The name of each job that started (1) or finished (0), in order.
        audit: The operations on the audit trail, each with its time and an entry's fields. A task's
            id, device and reason are passed as the subject, user and detail.
    """

    removed: set[Key] = field(default_factory=set)
    entities: dict[Key, bytes] = field(default_factory=dict)
    outbox: list[tuple[int, str, bytes, bytes]] = field(default_factory=list)
    done: list[int] = field(default_factory=list)
    timers: dict[str, float | None] = field(default_factory=dict)
    retained: dict[str, RetainedRow | None] = field(default_factory=dict)
    letters: list[tuple[float, str, str]] = field(default_factory=list)
    deaths: list[tuple[str, int]] = field(default_factory=list)
    audit: list[tuple[Any, ...]] = field(default_factory=list)

    def commit(
        self, database: Database, term: int, now: float, next_position: Callable[[], int]
    ) -> None:
        """Write the changes atomically.

        Args:
            database: The connection that holds the lock.
            term: The lease's term. The commit fails if another process has raised it.
            now: The service's clock, which the next leader resumes.
            next_position: Returns ever larger numbers, which record the order of rows.
        """
        changes: dict[str, Sequence[Sequence[Any]]] = {
            "removed": list(self.removed),
            "entities": [(next_position(), *key, body) for key, body in self.entities.items()],
            "outbox": self.outbox,
            "done": [(id_,) for id_ in self.done],
            "timers": list(self.timers.items()),
            "retained": [
                (next_position(), topic, *(row or (None, None, None)))
                for topic, row in self.retained.items()
            ],
            "letters": self.letters,
            "deaths": self.deaths,
            "audit": self.audit,
        }
        values = dict[str, object].fromkeys(_PARAMETERS)
        for name, rows in changes.items():
            columns = zip(*rows, strict=True)
            for (column, type_), items in zip(_ARRAYS[name].items(), columns, strict=False):
                values[f"{name}_{column}"] = encode_array(items, type_)
        database.run(_CALL, term=term, clock=now, **values)
