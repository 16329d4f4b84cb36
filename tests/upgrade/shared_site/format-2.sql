-- Applied after format-1.sql: the same site once it has a passphrase.
UPDATE site SET format = 2;
INSERT INTO files VALUES
    ('settings', 'passphrase-check', 0, '',
     decode('726f6f73742d656e637279707465642d310a082de6da1b8cb9e2a787b456696556b03ab5e3060e10c1da080239e981403a9a16654b3fbbe5d334dba8bfeb', 'hex')),
    ('settings', 'authority/ca-key.pem', 0, '0cc2910c6ae49372325bf3c454b7b4396c38c8b56a1ab9499a125dc3ebc5f3ca',
     decode('726f6f73742d656e637279707465642d310a39e9935c3bb3ccd7f9d66291db9a22fc3d413e06c8659a1fab89977356748a5b99b74221600d9ab0e36218397e4c8a36ec0a9206d84bf620c8e9711538079ced056f', 'hex'));
