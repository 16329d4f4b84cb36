BEGIN TRANSACTION;
CREATE TABLE lines (id INTEGER PRIMARY KEY, stream TEXT, topic TEXT, payload BLOB);
INSERT INTO "lines" VALUES(4,'alarm:b1','alarms/b1',X'33312E35');
INSERT INTO "lines" VALUES(5,'alarm:b1','alarms/b1',X'FF0A');
CREATE TABLE losses (stream TEXT UNIQUE, dropped INTEGER, reason TEXT);
INSERT INTO "losses" VALUES('alarm:b1',3,'the spool is full');
COMMIT;
