// docs/guides/read-models.md:6 of 84001220
use convoke::{Outcome, Query, State, handler, sql::sqlx::{self, PgPool}};

#[derive(Clone, serde::Serialize, serde::Deserialize, Query)]
#[query(name = "accounts.owner.v1", reply = Option<String>)]
struct Owner(i64);

#[handler]
async fn owner(Owner(number): Owner, State(pool): State<PgPool>) -> Outcome<Owner> {
    let query = sqlx::query_scalar("SELECT owner FROM accounts WHERE number = $1").bind(number);
    Ok(query.fetch_optional(&pool).await?)
}
