
-- The index below speeds up searches by key, which also work without it. Postgres cannot index a long text in full.
INSERT INTO convoke_schema (id, version) VALUES (4, 1) ON CONFLICT DO NOTHING;
CREATE INDEX IF NOT EXISTS convoke_history_key ON convoke_history (substr(key, 1, 200), epoch, sequence);
