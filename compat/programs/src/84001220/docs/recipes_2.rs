// docs/start/recipes.md:34 of 84001220
use convoke::{Outcome, Query, State, handler, sql::sqlx::{self, PgPool}};

#[derive(Clone, serde::Serialize, serde::Deserialize, Query)]
#[query(name = "recipes.list-invoices.v1", reply = InvoicePage)]
struct ListInvoices { after: Option<i64> }

#[derive(serde::Serialize, serde::Deserialize)]
struct InvoicePage { numbers: Vec<i64>, next: Option<i64> }

#[handler]
async fn list_invoices(list: ListInvoices, State(pool): State<PgPool>) -> Outcome<ListInvoices> {
    let page = sqlx::query_scalar("SELECT number FROM invoices WHERE number > $1 ORDER BY number LIMIT 50");
    let numbers: Vec<i64> = page.bind(list.after.unwrap_or(0)).fetch_all(&pool).await?;
    Ok(InvoicePage { next: numbers.get(49).copied(), numbers })
}
