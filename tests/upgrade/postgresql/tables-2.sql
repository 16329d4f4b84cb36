-- A service's schema with tables of version 2. Do not edit.
CREATE TABLE meta (
    tables_version int NOT NULL, states_version int NOT NULL DEFAULT 0,
    term bigint NOT NULL DEFAULT 0, holder bytea NOT NULL DEFAULT '', moved_to bytea,
    clock float8 NOT NULL DEFAULT 0, clock_at timestamptz NOT NULL DEFAULT now()
);
INSERT INTO meta VALUES (2);
CREATE TABLE entities (
    position bigint NOT NULL, kind bytea NOT NULL, id bytea NOT NULL, body bytea NOT NULL
) WITH (fillfactor = 70);
CREATE UNIQUE INDEX entities_key ON entities (kind, (CASE WHEN length(id) <= 256 THEN id ELSE substr(id, 1, 256) || sha256(id) END));
CREATE TABLE outbox (
    id bigint PRIMARY KEY, kind bytea NOT NULL, body bytea NOT NULL, payload bytea
);
CREATE TABLE timers (key bytea NOT NULL, at float8 NOT NULL) WITH (fillfactor = 70);
CREATE UNIQUE INDEX timers_key ON timers ((CASE WHEN length(key) <= 256 THEN key ELSE substr(key, 1, 256) || sha256(key) END));
CREATE TABLE retained (
    position bigint NOT NULL, topic bytea NOT NULL, body bytea NOT NULL, payload bytea NOT NULL,
    expires_at float8
) WITH (fillfactor = 70);
CREATE UNIQUE INDEX retained_key ON retained ((CASE WHEN length(topic) <= 256 THEN topic ELSE substr(topic, 1, 256) || sha256(topic) END));
CREATE TABLE set_aside (
    id bigint PRIMARY KEY, at float8 NOT NULL, event bytea NOT NULL, error bytea NOT NULL
);
CREATE TABLE deaths (id bigint PRIMARY KEY, name bytea UNIQUE NOT NULL, times bigint NOT NULL);
CREATE TABLE audit (
    id bigint PRIMARY KEY, at float8 NOT NULL,
    "action" bytea, "subject" bytea, "user" bytea, "role" bytea, "topic" bytea, "sha256" bytea, "request" bytea, "mounts" bytea, "outcome" bytea, "detail" bytea, "batch" bytea, "key" bytea, times bigint NOT NULL DEFAULT 1
);
CREATE INDEX audit_key ON audit (sha256(key), id) WHERE key IS NOT NULL;
CREATE TABLE audit_tasks (
    entry bigint NOT NULL, task bytea NOT NULL, devices bytea, outcome bytea, reason bytea
);
CREATE UNIQUE INDEX audit_tasks_key ON audit_tasks (entry, sha256(task));
ALTER TABLE entities SET (toast_tuple_target = 8160), ALTER body SET STORAGE EXTERNAL;
ALTER TABLE outbox SET (toast_tuple_target = 8160), ALTER body SET STORAGE EXTERNAL;
ALTER TABLE outbox SET (toast_tuple_target = 8160), ALTER payload SET STORAGE EXTERNAL;
ALTER TABLE retained SET (toast_tuple_target = 8160), ALTER body SET STORAGE EXTERNAL;
ALTER TABLE retained SET (toast_tuple_target = 8160), ALTER payload SET STORAGE EXTERNAL;
DELETE FROM meta;
INSERT INTO meta SELECT * FROM json_populate_record(NULL::meta, '{"tables_version":2,"states_version":1,"term":1,"holder":"\\x7365727665723a2f73746174652f6e6f746573","moved_to":null,"clock":1700000000,"clock_at":"2025-01-01T00:00:00+00:00"}');
INSERT INTO entities SELECT * FROM json_populate_record(NULL::entities, '{"position":1,"kind":"\\x6e6f7465","id":"\\x61","body":"\\x7b2274657874223a227374617465227d"}');
INSERT INTO outbox SELECT * FROM json_populate_record(NULL::outbox, '{"id":1,"kind":"\\x4e6f7465","body":"\\x7b2274657874223a22656666656374227d","payload":"\\x"}');
INSERT INTO timers SELECT * FROM json_populate_record(NULL::timers, '{"key":"\\x74696d6572","at":1.5}');
INSERT INTO retained SELECT * FROM json_populate_record(NULL::retained, '{"position":2,"topic":"\\x746f706963","body":"\\x7b22746f706963223a2022746f706963222c202272657461696e223a20747275652c20226578706972795f73223a206e756c6c2c2022636f6e74656e745f74797065223a206e756c6c2c2022636f7272656c6174696f6e223a206e756c6c2c202270726f70657274696573223a205b5d7d","payload":"\\x7061796c6f6164","expires_at":null}');
INSERT INTO set_aside SELECT * FROM json_populate_record(NULL::set_aside, '{"id":1,"at":2.5,"event":"\\x6576656e74","error":"\\x6572726f72"}');
INSERT INTO deaths SELECT * FROM json_populate_record(NULL::deaths, '{"id":1,"name":"\\x6a6f62","times":1}');
INSERT INTO audit SELECT * FROM json_populate_record(NULL::audit, '{"id":1,"at":5,"action":"\\x72756e","subject":"\\x","user":"\\x","role":"\\x616e6f6e796d6f7573","topic":"\\x","sha256":"\\x","request":"\\x","mounts":"\\x","outcome":"\\x6163636570746564","detail":"\\x","batch":"\\x","key":"\\x6b","times":1}');
INSERT INTO audit_tasks SELECT * FROM json_populate_record(NULL::audit_tasks, '{"entry":1,"task":"\\x7461736b","devices":"\\x646576696365","outcome":"\\x6661696c6564","reason":"\\x726561736f6e"}');
