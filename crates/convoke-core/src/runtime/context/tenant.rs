use super::Context;
use crate::message::outcome::Fault;

impl Context {
    /// Returns the tenant of this message. See [`App::tenant`](crate::App::tenant).
    ///
    /// Commands and queries always have one, because they are rejected otherwise.
    ///
    /// # Errors
    /// Returns a fault that is not retried if the app has no tenants, or for an event or a tick without one.
    pub fn tenant(&self) -> Result<&str, Fault> {
        let tenant = self.node_inner().required_tenant(|name| self.header(name)).map_err(Fault::poison)?;
        tenant.ok_or_else(|| Fault::poison("the app has no tenants: add `.tenant(\"tenant\")` to the app"))
    }

    pub(crate) fn tenant_if_any(&self) -> Option<&str> {
        self.node_inner().tenant_of(self.envelope()?)
    }
}
