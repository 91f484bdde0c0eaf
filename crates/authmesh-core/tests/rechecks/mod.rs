//! Signed tokens that a provider confirms, in virtual time, with the nodes of one in-memory cluster.

mod calls;
mod followers;
mod inactive;
mod outages;
mod setup;
mod simulation;
mod watches;
