//! Attaches the client's address to audit events. The address is task-local, because the SDK emits most events and
//! knows nothing about requests.

tokio::task_local! {
    static CLIENT_ADDRESS: String;
}

pub(crate) async fn with_client_address<T>(address: Option<String>, work: impl Future<Output = T>) -> T {
    match address {
        Some(address) => CLIENT_ADDRESS.scope(address, work).await,
        None => work.await,
    }
}

pub(crate) fn with_client_address_sync<T>(address: Option<&str>, work: impl FnOnce() -> T) -> T {
    match address {
        Some(address) => CLIENT_ADDRESS.sync_scope(address.to_owned(), work),
        None => work(),
    }
}

pub(crate) fn current_client_address() -> Option<String> {
    CLIENT_ADDRESS.try_with(Clone::clone).ok()
}
