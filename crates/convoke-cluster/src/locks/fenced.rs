/// A store that remembers the newest fencing token for each lock name, and rejects writes with an older one.
///
/// The comparison and the write must be one atomic operation, such as a conditional `UPDATE` or a script. A
/// separate check before the write gives no protection.
///
/// [`Kv`](crate::kv::Kv) implements this trait.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not check fencing tokens: implement `FencedStore` for it"
)]
pub trait FencedStore: Sync {
    /// A description of a write.
    type Write: Send;
    /// The result of a write.
    type Written;
    /// The error type. It must also be able to represent a lost lock.
    type Error: From<crate::Error>;

    /// Applies the write, unless a newer fencing token has been used with this lock name.
    ///
    /// # Errors
    /// Returns the store's error, including its error for a stale token.
    fn write_fenced(
        &self,
        lock: &str,
        fence: u64,
        write: Self::Write,
    ) -> impl Future<Output = Result<Self::Written, Self::Error>> + Send;
}
