-- Bills one tenant, under fenced run. It needs the psql variables tenant, version and day.
\set ON_ERROR_STOP on
\getenv fence FENCED_FENCE
BEGIN;
SELECT fencedstore.enter(:'fence') \gset
-- If the tenant has moved, this finds no row, and the script fails.
SELECT true AS here FROM placement WHERE tenant = :'tenant' AND version = :'version' AND moved_to = '' \gset
INSERT INTO invoice VALUES (:'tenant', :'day') ON CONFLICT DO NOTHING;
COMMIT;
