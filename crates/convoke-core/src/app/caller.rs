use super::App;

impl App {
    /// Marks message headers that may differ between a request and its retry, such as a request ID.
    ///
    /// Any other header may name a user. So in edition 2027, a command whose headers differ from those of the first one with its
    /// idempotency key fails with [`KeyReused`](crate::SendError::KeyReused). Without the edition, it gets the stored reply, and
    /// the node logs a warning if it has seen both. Commands that a handler sends are not compared.
    ///
    /// ```
    /// # use convoke_core::App;
    /// let app = App::new("orders").incidental(["request-id"]);
    /// ```
    #[must_use]
    pub fn incidental(mut self, headers: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let names = headers.into_iter().map(|name| name.as_ref().to_ascii_lowercase());
        self.caller_rules.incidental.extend(names);
        self
    }

    /// Starts each handler's transaction on Postgres with a statement that sets `convoke.tenant` and `convoke.caller`.
    ///
    /// Both end with the transaction, and are empty if the message has none. Use them in a policy:
    ///
    /// ```sql
    /// ALTER TABLE tickets ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    /// CREATE POLICY own ON tickets USING (tenant = nullif(current_setting('convoke.tenant'), ''));
    /// ```
    ///
    /// A statement outside a transaction has no tenant, so queries need a transaction too.
    #[doc(alias = "RLS")]
    #[must_use]
    pub fn row_security(mut self) -> Self {
        self.caller_rules.row_security = true;
        self
    }
}
