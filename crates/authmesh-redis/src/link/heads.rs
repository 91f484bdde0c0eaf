//! Reads the head of each channel's log. Those reads prove that a node has missed nothing.

use std::collections::BTreeMap;

use authmesh_core::ports::{LogHeads, PortError};
use authmesh_proto::ident::{CHANNELS, ChannelId, ServerId};
use authmesh_proto::log::Head;
use redis::Cmd;
use tokio::task::JoinSet;

use super::probe::ProbeOutcome;
use super::{Link, RedisServer, SlotId};
use crate::address::Address;
use crate::error::CallError;
use crate::keys::Keys;
use crate::reply::{head, unreadable};

/// Channels with their heads, and the server of each read. `None`: the channel has no log.
pub(super) type ChannelHeads = Vec<(ChannelId, Option<Head>, ServerId)>;

pub(crate) fn head_command(log: &str) -> Cmd {
    let mut command = redis::cmd("XREVRANGE");
    command.arg(log).arg("+").arg("-").arg("COUNT").arg(1);
    command
}

impl Link {
    /// Reads all heads, in the order of the channels. All primaries are read concurrently, each after a probe that it
    /// still accepts writes. Fails as a whole if any read or probe fails.
    pub(crate) async fn read_heads(&self, keys: &Keys) -> Result<LogHeads, PortError> {
        let slot_map = self.map().await?;
        let mut by_server: BTreeMap<&Address, Vec<ChannelId>> = BTreeMap::new();
        for channel in ChannelId::all() {
            let address = slot_map
                .primary(SlotId::for_channel(channel))
                .ok_or_else(|| self.unserved_error())?;
            by_server.entry(address).or_default().push(channel);
        }

        let mut tasks = JoinSet::new();
        for (address, channels) in by_server {
            let link = self.clone();
            let server = self.server(address);
            let keys = keys.clone();
            tasks.spawn(async move { link.read_heads_of(&server, &keys, channels).await });
        }

        let mut heads = ChannelHeads::with_capacity(CHANNELS);
        while let Some(result) = tasks.join_next().await {
            heads.extend(result.map_err(|_| PortError::Unavailable("the process is shutting down".into()))??);
        }
        if heads.len() != CHANNELS {
            return Err(unreadable(self.peer()));
        }

        heads.sort_unstable_by_key(|(channel, ..)| *channel);
        let (heads, servers) = heads.into_iter().map(|(_, head, server)| (head, server)).unzip();
        Ok(LogHeads { heads, servers })
    }

    /// Takes what heads it can from the client-side cache (`CLIENT TRACKING`), and reads the others in one pipeline.
    async fn read_heads_of(
        &self,
        server: &RedisServer,
        keys: &Keys,
        mut channels: Vec<ChannelId>,
    ) -> Result<ChannelHeads, PortError> {
        let mut heads = server
            .read_tracked_heads(keys, &channels)
            .await
            .map_err(|failure| self.handle_failure(failure))?;
        channels.retain(|channel| heads.iter().all(|(tracked, ..)| tracked != channel));
        let Some(&first) = channels.first() else {
            return Ok(heads);
        };

        let logs: Vec<String> = channels.iter().map(|channel| keys.log(*channel)).collect();
        let reads = logs.iter().map(|log| head_command(log));
        let commands: Vec<Cmd> = server.select_command().into_iter().chain(reads).collect();
        let is_slot_importing = false;
        let (probe, replies) = server
            .probed_send(&keys.log(first), &commands, is_slot_importing)
            .await
            .map_err(|failure| self.handle_failure(failure))?;
        if let ProbeOutcome::Refused { error, .. } = probe {
            // The server may no longer be the primary, so fetch the slot map again.
            self.spawn_slot_map_refresh();
            return Err(error);
        }

        let replies = replies.into_iter().skip(commands.len() - logs.len());
        for ((reply, channel), log) in replies.zip(channels).zip(logs) {
            let (reply, server_id) = match (reply, &probe) {
                (Err(CallError::Failed(failure)), _) => return Err(self.handle_failure(failure)),
                (Ok(reply), ProbeOutcome::Passed { .. }) => (reply, server.server_id(&probe)),
                // The log's slot is migrating, or the probe's slot has just moved. Read again, with a new probe.
                _ => {
                    let slot = SlotId::for_channel(channel);
                    self.read_key(slot, &log, &head_command(&log)).await?
                }
            };
            let head = head(channel, reply).ok_or_else(|| unreadable(self.peer()))?;
            heads.push((channel, head, server_id));
        }

        server.start_tracking(keys, first);
        Ok(heads)
    }
}
