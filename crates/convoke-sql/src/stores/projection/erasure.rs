//! Finds and deletes the kept events of a key.
use convoke_core::backend::{projection::KeptEvent, store::StoreError, transport::Position};
use uuid::Uuid;

use super::{SqlProjections, history::kept_event, number};
use crate::{
    base::statement::Statement,
    database::{SqlDatabase, SqlValue},
};

/// The first condition repeats the expression of the index.
static WITH_KEY: Statement = Statement::new(
    "SELECT epoch, sequence, stored_at, id, name, event FROM convoke_history
    WHERE substr(key, 1, 200) = substr($2, 1, 200) AND key = $2 AND scope = $1 AND (epoch, sequence) > ($3, $4)
    ORDER BY epoch, sequence LIMIT 64",
);
/// It follows the index of the positions, so that all pages together read the table once.
static WITHOUT_KEY: Statement = Statement::new(
    "SELECT epoch, sequence, stored_at, id, name, event FROM convoke_history
    WHERE scope || '' = $1 AND coalesce(key, '') = $2 AND (sequence, epoch) > ($4, $3) ORDER BY sequence, epoch LIMIT 64",
);
static ERASE: Statement =
    Statement::new("DELETE FROM convoke_history WHERE scope = $1 AND id = $2 RETURNING sequence");

impl<D: SqlDatabase> SqlProjections<D> {
    pub(super) async fn erasure_page(
        &self,
        scope: &str,
        key: Option<&str>,
        after: Position,
    ) -> Result<Vec<KeptEvent>, StoreError> {
        let statement = if key.is_some() { &WITH_KEY } else { &WITHOUT_KEY };
        let key = SqlValue::Text(key.unwrap_or_default());
        let values = [SqlValue::Text(scope), key, number(after.epoch), number(after.sequence)];
        self.read(statement, &values).await?.into_iter().map(kept_event).collect()
    }

    pub(super) async fn erase_event(&self, scope: &str, id: Uuid) -> Result<(), StoreError> {
        self.write(&ERASE, &[SqlValue::Text(scope), SqlValue::Bytes(id.as_bytes())]).await.map(drop)
    }
}
