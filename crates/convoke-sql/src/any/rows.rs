//! Runs a query of sqlx's `Any` driver on a connection to either database.
//!
//! These are functions and not an `Executor`, because that trait gains a required method when another crate enables sqlx's macros.
use futures_util::{TryStreamExt as _, stream::BoxStream};
use sqlx::{
    Any, Either, Execute, FromRow,
    any::{AnyQueryResult, AnyRow},
};
use sqlx_core::any::AnyConnectionBackend;

type Results<'c> = BoxStream<'c, Result<Either<AnyQueryResult, AnyRow>, sqlx::Error>>;

fn run<'c, 'q>(
    connection: &'c mut dyn AnyConnectionBackend,
    mut query: impl Execute<'q, Any>,
) -> Result<Results<'c>, sqlx::Error> {
    let arguments = query.take_arguments().map_err(sqlx::Error::Encode)?;
    let persistent = query.persistent();
    Ok(connection.fetch_many(query.sql(), persistent, arguments))
}

/// Adds the remedy to the error about a column whose type only one database has.
fn with_remedy(error: sqlx::Error) -> sqlx::Error {
    match error {
        sqlx::Error::ColumnDecode { index, source }
            if matches!(source.downcast_ref(), Some(sqlx::Error::AnyDriverError(_))) =>
        {
            let remedy =
                format!("select `CAST({index} AS INTEGER)` for a boolean, or `CAST({index} AS TEXT)`");
            sqlx::Error::ColumnDecode { source: format!("{source}; {remedy}").into(), index }
        }
        error => error,
    }
}

/// Returns the number of changed rows.
pub(super) async fn execute<'q>(
    connection: &mut dyn AnyConnectionBackend,
    query: impl Execute<'q, Any>,
) -> Result<u64, sqlx::Error> {
    let (mut results, mut changed) = (run(connection, query)?, 0);
    while let Some(result) = results.try_next().await? {
        changed += result.left().map_or(0, |done| done.rows_affected());
    }
    Ok(changed)
}

/// Returns the first `rows_max` rows. The statement still runs to its end, so that a late error is not lost.
pub(super) async fn fetch<'q, R: for<'r> FromRow<'r, AnyRow>>(
    connection: &mut dyn AnyConnectionBackend,
    query: impl Execute<'q, Any>,
    rows_max: usize,
) -> Result<Vec<R>, sqlx::Error> {
    let (mut results, mut rows) = (run(connection, query)?, Vec::new());
    while let Some(result) = results.try_next().await.map_err(with_remedy)? {
        if let Some(row) = result.right().filter(|_| rows.len() < rows_max) {
            rows.push(R::from_row(&row)?);
        }
    }
    Ok(rows)
}
