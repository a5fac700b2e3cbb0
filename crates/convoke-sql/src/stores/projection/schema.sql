
-- The tables below serve projections. They have their own version, and nodes without projections work without them.
INSERT INTO convoke_schema (id, version) VALUES (2, 1) ON CONFLICT DO NOTHING;

-- One row for each projection. Its record holds the position, and changes in the same transaction as the projection's rows.
CREATE TABLE IF NOT EXISTS convoke_projections (
    scope TEXT NOT NULL,
    name TEXT NOT NULL,
    tag TEXT NOT NULL,
    version BIGINT NOT NULL,
    record TEXT NOT NULL,
    PRIMARY KEY (scope, name)
);

-- The events that projections have applied recently. An entry is the projection's tag and the event's ID.
CREATE TABLE IF NOT EXISTS convoke_applied (entry {bytes} PRIMARY KEY, keep_until BIGINT NOT NULL);
CREATE INDEX IF NOT EXISTS convoke_applied_kept ON convoke_applied (keep_until);

-- Kept events, which never expire. You may delete rows by name, key or stored_at (milliseconds since 1970).
CREATE TABLE IF NOT EXISTS convoke_history (
    scope TEXT NOT NULL,
    name TEXT NOT NULL,
    epoch BIGINT NOT NULL,
    sequence BIGINT NOT NULL,
    id {bytes} NOT NULL,
    key TEXT,
    stored_at BIGINT NOT NULL,
    event {bytes} NOT NULL,
    PRIMARY KEY (scope, name, epoch, sequence),
    UNIQUE (sequence, epoch, scope),
    UNIQUE (id, scope)
);

-- The last sequence number that was given to an event of a service without a broker.
CREATE TABLE IF NOT EXISTS convoke_history_ends (scope TEXT PRIMARY KEY, last_sequence BIGINT NOT NULL);
