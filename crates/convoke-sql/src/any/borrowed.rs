//! A connection of a [`Database`](super::Database)'s pool, for one statement.
use sqlx::{Pool, pool::PoolConnection};

use crate::database::{SqlDatabase, interrupt::Interrupt};

/// On SQLite, dropping it before [`finish`](Self::finish) ends the statement. On Postgres, the pool's hooks do that.
pub(super) struct BorrowedConnection<D: SqlDatabase> {
    pub(super) connection: PoolConnection<D>,
    interrupt: Option<Interrupt>,
}

impl<D: SqlDatabase> BorrowedConnection<D> {
    pub(super) async fn acquire(pool: &Pool<D>) -> Result<Self, sqlx::Error> {
        let mut connection = pool.acquire().await?;
        let interrupt = match D::make_interruptible(&mut connection) {
            Some(made) => Some(made.await?),
            None => None,
        };
        Ok(Self { connection, interrupt })
    }

    pub(super) fn finish<T>(mut self, result: T) -> T {
        self.interrupt = None;
        result
    }
}

impl<D: SqlDatabase> Drop for BorrowedConnection<D> {
    fn drop(&mut self) {
        if let Some(interrupt) = &self.interrupt {
            interrupt.set(true);
            self.connection.close_on_drop(); // the interrupt stays raised
        }
    }
}
