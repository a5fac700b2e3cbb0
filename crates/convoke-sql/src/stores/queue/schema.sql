
-- The table below serves services without a broker. They keep their waiting work in memory if it is missing.
INSERT INTO convoke_schema (id, version) VALUES (3, 1) ON CONFLICT DO NOTHING;

-- Jobs, the events of groups, dead letters and parked messages, until they are settled. due is 0 unless a job is delayed.
CREATE TABLE IF NOT EXISTS convoke_queue (
    number {serial},
    scope TEXT NOT NULL,
    queue TEXT NOT NULL,
    name TEXT NOT NULL,
    id {bytes} NOT NULL,
    tag TEXT NOT NULL,
    due BIGINT NOT NULL,
    stored_at BIGINT NOT NULL,
    message {bytes} NOT NULL,
    UNIQUE (id, queue, scope)
);
CREATE INDEX IF NOT EXISTS convoke_queue_due ON convoke_queue (scope, queue, due, number);
CREATE INDEX IF NOT EXISTS convoke_queue_at_once ON convoke_queue (scope, number) WHERE due = 0;
CREATE INDEX IF NOT EXISTS convoke_queue_delayed ON convoke_queue (scope, number) WHERE due > 0;
CREATE INDEX IF NOT EXISTS convoke_queue_tagged ON convoke_queue (tag, number) WHERE tag <> '';
{pad_queue}