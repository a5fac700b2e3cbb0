
-- Saves a commit one round trip. It stores an outcome, and appends p_count (0 or 1) messages to the outbox.
-- It returns the reservation, or zeros without a message or if the slot is full. It returns no row, and has written nothing,
-- if the transaction is not a handler's, the claim is not held, or a lock stays unavailable.
CREATE OR REPLACE FUNCTION convoke_commit(
    p_outbox TEXT, p_slot BIGINT, p_count BIGINT, p_relay BYTEA, p_lease BIGINT, p_rows_max BIGINT, p_id BYTEA, p_message BYTEA,
    p_scope TEXT, p_key TEXT, p_owner BYTEA, p_fence BIGINT, p_state BIGINT, p_answer BYTEA, p_retention BIGINT,
    p_schema TEXT, p_lock_max BIGINT, p_idle_max BIGINT
) RETURNS TABLE (r_place BIGINT, r_waiting BIGINT, r_fence BIGINT, r_lease_left BIGINT) LANGUAGE plpgsql AS $$
DECLARE
    handler_path TEXT := current_setting('search_path');
    ignored TEXT;
BEGIN
    IF current_setting('convoke.transaction', true) IS DISTINCT FROM 'handler' THEN
        RETURN;
    END IF;
    ignored := set_config('lock_timeout', p_lock_max::text, true)
        || set_config('idle_in_transaction_session_timeout', least(p_idle_max, 2147483647)::text, true)
        || set_config('search_path', concat_ws(',', p_schema, nullif(handler_path, '')), true);
    BEGIN
        UPDATE convoke_claims SET state = p_state, answer = p_answer, lease_until = 0, keep_until = {now} + p_retention
        WHERE scope = p_scope AND key = p_key AND owner = p_owner AND fence = p_fence AND state = 0;
        IF FOUND THEN
            IF p_count > 0 THEN
                INSERT INTO convoke_slots AS s (scope, slot, last_place, waiting, set_aside, relay, fence, lease_until)
                VALUES (p_outbox, p_slot, 1, 1, 0, p_relay, 1, {now} + p_lease)
                ON CONFLICT (scope, slot) DO UPDATE SET
                    last_place = s.last_place + 1,
                    waiting = s.waiting + 1,
                    relay = CASE WHEN s.waiting = 0 THEN excluded.relay ELSE s.relay END,
                    fence = CASE WHEN s.waiting = 0 THEN s.fence + 1 ELSE s.fence END,
                    lease_until = CASE WHEN s.waiting = 0 THEN excluded.lease_until ELSE s.lease_until END
                WHERE s.waiting < p_rows_max
                RETURNING last_place, waiting, fence, lease_until - {now} INTO r_place, r_waiting, r_fence, r_lease_left;
            END IF;
            IF r_place IS NULL THEN
                r_place := 0; r_waiting := 0; r_fence := 0; r_lease_left := 0;
            ELSE
                INSERT INTO convoke_outbox (scope, slot, place, id, message, stored_at)
                VALUES (p_outbox, p_slot, r_place, p_id, p_message, {now});
            END IF;
            RETURN NEXT;
        END IF;
    EXCEPTION WHEN lock_not_available THEN
        NULL; -- the block is undone, and the handler's writes are kept
    END;
    ignored := set_config('search_path', handler_path, true); -- for the handler's deferred triggers
END
$$;
