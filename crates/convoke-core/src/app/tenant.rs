use super::App;

impl App {
    /// Separates tenants by this message header.
    ///
    /// - A command or query without the header is rejected as [`Invalid`](crate::Invalid). A tenant has 1 to 64
    ///   letters, digits, `-`, `_` or `.`. In edition 2027, so is an event that this service publishes.
    /// - The header is [carried](Self::carry) to every message that a handler causes.
    /// - Each tenant has separate idempotency keys, jobs, waits, `exclusive` keys and ordering keys.
    ///
    /// Convoke does not filter your tables. Read the tenant with [`Context::tenant`](crate::Context::tenant), and put it
    /// in your queries. Records from before this call was added belong to no tenant, so let workflows finish first.
    ///
    /// ```
    /// # use convoke_core::App;
    /// let app = App::new("ledger").tenant("tenant");
    /// ```
    #[doc(alias = "multi-tenancy")]
    #[must_use]
    pub fn tenant(mut self, header: impl AsRef<str>) -> Self {
        let header = header.as_ref().to_ascii_lowercase();
        if header.starts_with("convoke-") {
            self.problems
                .push(format!("invalid header `{header}`: names that begin with `convoke-` are reserved"));
        }
        if let Some(first) = self.tenant_header.replace(header.clone()).filter(|first| *first != header) {
            self.problems
                .push(format!("the app has two tenant headers, `{first}` and `{header}`; remove one"));
        }
        self.carry([header])
    }
}
