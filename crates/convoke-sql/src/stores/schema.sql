{schema_lock}
CREATE TABLE IF NOT EXISTS convoke_schema (id BIGINT PRIMARY KEY, version BIGINT NOT NULL);
INSERT INTO convoke_schema (id, version) VALUES (1, 1) ON CONFLICT DO NOTHING;

-- One row for each idempotency key: who runs its command, and how it ended. state: 0 running, 1 replied, 2 refused.
CREATE TABLE IF NOT EXISTS convoke_claims (
    scope TEXT NOT NULL,
    key TEXT NOT NULL,
    state BIGINT NOT NULL,
    owner {bytes} NOT NULL,
    fence BIGINT NOT NULL,
    attempt BIGINT NOT NULL,
    message_id {bytes} NOT NULL,
    fingerprint {bytes} NOT NULL,
    answer {bytes} NOT NULL,
    lease_until BIGINT NOT NULL,
    keep_until BIGINT NOT NULL,
    PRIMARY KEY (scope, key)
);
CREATE INDEX IF NOT EXISTS convoke_claims_kept ON convoke_claims (keep_until);

-- One row for each node: the events that its handlers are done with.
CREATE TABLE IF NOT EXISTS convoke_checkpoints (
    scope TEXT PRIMARY KEY,
    version BIGINT NOT NULL,
    record {bytes} NOT NULL,
    keep_until BIGINT NOT NULL
);

-- Commits that have no record of their own, for as long as they may be repeated.
CREATE TABLE IF NOT EXISTS convoke_calls (call {bytes} PRIMARY KEY, keep_until BIGINT NOT NULL);

-- Messages that wait for the broker, in the order of their commits. One with a problem is set aside.
CREATE TABLE IF NOT EXISTS convoke_outbox (
    scope TEXT NOT NULL,
    slot BIGINT NOT NULL,
    place BIGINT NOT NULL,
    id {bytes} NOT NULL,
    message {bytes} NOT NULL,
    stored_at BIGINT NOT NULL,
    problem TEXT NOT NULL DEFAULT '',
    PRIMARY KEY (scope, slot, place)
);

-- Which node publishes the messages of a slot. A commit that adds messages locks the row.
CREATE TABLE IF NOT EXISTS convoke_slots (
    scope TEXT NOT NULL,
    slot BIGINT NOT NULL,
    last_place BIGINT NOT NULL,
    waiting BIGINT NOT NULL,
    set_aside BIGINT NOT NULL,
    relay {bytes} NOT NULL,
    fence BIGINT NOT NULL,
    lease_until BIGINT NOT NULL,
    PRIMARY KEY (scope, slot)
);
