-- The queue is often empty, and a plan that is made for a table without pages would scan a later backlog. So it keeps 2 MB.
ALTER TABLE convoke_queue SET (vacuum_truncate = false);
INSERT INTO convoke_queue OVERRIDING SYSTEM VALUE
    SELECT -n, '', '', '', int8send(n), '', 0, 0, repeat('x', 1900)::bytea FROM generate_series(1, 1000) AS n;
DELETE FROM convoke_queue WHERE number < 0;
