//! Items that only authmesh's own crates share. The SDK does not export them, and any release may change them.

pub use crate::commit::target::StatementClass;
pub use crate::fill::stale::FIRST_HEDGE_DELAY;
pub use crate::gossip::loss::{Loss, OriginPrefix};
pub use crate::gossip::unlogged::UnloggedChannels;
pub use crate::keys::wait::{Fetcher, KeyWait};
pub use crate::log_reader::io::Continuity;
pub use crate::node::tables::HISTORY_ENTRIES;
