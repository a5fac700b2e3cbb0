// docs/guides/outbox.md:63 of 84001220
use convoke::sql::Migration;

const BY_OWNER: Migration = Migration::new(
    "accounts by owner",
    "DROP INDEX CONCURRENTLY IF EXISTS by_owner; CREATE INDEX CONCURRENTLY by_owner ON accounts (owner)",
)
.without_transaction();
