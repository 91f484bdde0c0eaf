//! Attaches the client's address to audit events. The address is task-local, because the SDK emits most events and
//! knows nothing about requests.

tokio::task_local! {
    static CLIENT_ADDRESS: String;
}

/// Attributes the audit events of `work` to a client.
pub async fn with_client_address<T>(address: Option<String>, work: impl Future<Output = T>) -> T {
    match address {
        Some(address) => CLIENT_ADDRESS.scope(address, work).await,
        None => work.await,
    }
}

/// Like [`with_client_address`], for a function.
pub fn with_client_address_sync<T>(address: Option<&str>, work: impl FnOnce() -> T) -> T {
    match address {
        Some(address) => CLIENT_ADDRESS.sync_scope(address.to_owned(), work),
        None => work(),
    }
}

/// The address of the client that the current task works for.
#[must_use]
pub fn current_client_address() -> Option<String> {
    CLIENT_ADDRESS.try_with(Clone::clone).ok()
}
