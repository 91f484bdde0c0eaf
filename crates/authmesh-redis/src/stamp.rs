//! Reads and writes the stamp beside a log, which shows a starting node whether Redis may have lost writes.

use authmesh_core::ports::{LogStamp, PortError};
use authmesh_proto::ident::{ChannelId, ServerId};

use crate::RedisAdapter;
use crate::link::{SlotId, head_command};
use crate::reply::bytes;

const FIELD: &str = "server";

impl RedisAdapter {
    pub(crate) async fn get_stamp(&self, channel: ChannelId) -> Result<LogStamp, PortError> {
        let slot = SlotId::for_channel(channel);
        let key = self.keys().stamp(channel);
        let mut read = redis::cmd("HGET");
        read.arg(&key).arg(FIELD);

        match self.link().read_key(slot, &key, &read).await {
            Ok((value, server)) => {
                let digits = bytes(value).and_then(|digits| digits.try_into().ok());
                let stamp = digits.map_or(ServerId::UNKNOWN, |digits| ServerId(u64::from_be_bytes(digits)));
                Ok(LogStamp { stamp, server })
            }
            // If the log can be read, the refusal concerns only the stamp's key.
            Err(PortError::Refused(_)) => {
                let log = self.keys().log(channel);
                let (_, server) = self.link().read_key(slot, &log, &head_command(&log)).await?;
                let stamp = ServerId::UNKNOWN;
                Ok(LogStamp { stamp, server })
            }
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn set_stamp(&self, channel: ChannelId, server: ServerId) -> Result<(), PortError> {
        let call = self.scripts().stamp.call().key(self.keys().stamp(channel));
        let call = call.arg(FIELD).arg(server.0.to_be_bytes());
        self.link().invoke(SlotId::for_channel(channel), &call).await?;
        Ok(())
    }
}
