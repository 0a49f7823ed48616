//! Bounds the kernel's receive buffers. The kernel grows the buffer of a fast sender to several megabytes, and the
//! sender fills it whenever the node reads more slowly. Connections that send much therefore divide a fixed amount. A
//! buffer that is within its share keeps growing on demand, which distant clients need.

use std::io;
use std::os::fd::BorrowedFd;

use milena_broker::monitoring::PoolUsage;
use rustix::net::sockopt;

use super::memory::{Contribution, Total};
use crate::os::platform;

/// No buffer is made smaller than Kafka's default, which Linux doubles.
const SHARE_BYTES_MIN: u64 = 2 * 100 * 1024;

pub struct ReceiveBuffers {
    limit_bytes: u64,
    senders: Total,
    /// The sizes of the senders' buffers when they were last checked.
    size_bytes: Total,
}

/// The state of a connection that sends much.
pub struct BulkSender {
    _membership: Contribution,
    _size: Contribution,
    /// The share to which its buffer is fixed, if it is.
    fixed_at: Option<u64>,
}

impl ReceiveBuffers {
    pub fn new(limit_bytes: u64) -> ReceiveBuffers {
        ReceiveBuffers {
            limit_bytes,
            senders: Total::default(),
            size_bytes: Total::default(),
        }
    }

    pub fn register(&self) -> BulkSender {
        BulkSender {
            _membership: self.senders.add(1),
            _size: self.size_bytes.add(0),
            fixed_at: None,
        }
    }

    /// Shrinks a buffer that has outgrown its share, and lets it grow again once the share has doubled.
    pub fn check(&self, sender: &mut BulkSender, socket: BorrowedFd<'_>) -> io::Result<()> {
        let share = (self.limit_bytes / self.senders.get().max(1)).max(SHARE_BYTES_MIN);
        let mut size = sockopt::socket_recv_buffer_size(socket)? as u64;
        if size > share {
            sockopt::set_socket_recv_buffer_size(socket, share as usize / 2)?;
            size = sockopt::socket_recv_buffer_size(socket)? as u64;
            sender.fixed_at = Some(share);
        } else if sender.fixed_at.take_if(|old| share >= 2 * *old).is_some() {
            platform::resume_receive_buffer_tuning(socket);
        }
        sender._size = self.size_bytes.add(size);
        Ok(())
    }

    pub fn usage(&self) -> PoolUsage {
        PoolUsage {
            name: "receive_buffers",
            limit_bytes: self.limit_bytes,
            used_bytes: self.size_bytes.get(),
            waiting: None,
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn a_buffer_shrinks_only_if_it_exceeds_its_share() {
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        sockopt::set_socket_recv_buffer_size(&socket, 200_000).unwrap();
        let buffers = ReceiveBuffers::new(900_000);
        let mut sender = buffers.register();
        let mut size_beside = |others: usize| {
            let _others: Vec<BulkSender> = (0..others).map(|_| buffers.register()).collect();
            buffers.check(&mut sender, socket.as_fd()).unwrap();
            buffers.usage().used_bytes
        };
        assert_eq!(size_beside(1), 400_000);
        assert_eq!(size_beside(2), 300_000);
        assert_eq!(size_beside(100), SHARE_BYTES_MIN);
    }
}
