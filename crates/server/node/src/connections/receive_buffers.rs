//! Bounds the kernel's receive buffers. The kernel grows the buffer of a fast sender to several megabytes, and the
//! sender fills it whenever the node reads more slowly. A window that was advertised cannot be taken back, so a buffer
//! may grow on demand, which distant clients need, only while the memory for that is free. Otherwise its size is fixed.
//!
//! Every connection that sends much gets Kafka's default size. They divide half of the limit for growth beyond that.

use std::io;
use std::os::fd::BorrowedFd;

use milena_broker::monitoring::PoolUsage;
use rustix::net::sockopt;

use super::memory::{Contribution, Total};
use crate::os::platform;

/// No buffer is made smaller than Kafka's default, which Linux doubles.
const SIZE_BYTES_MIN: u64 = 2 * 100 * 1024;
/// The kernel may grow a buffer by this much between two checks.
const GROWTH_STEP_BYTES: u64 = 4 << 20;

pub struct ReceiveBuffers {
    limit_bytes: u64,
    senders: Total,
    /// The sum of what the senders' buffers can hold beyond [`SIZE_BYTES_MIN`].
    grown_bytes: Total,
}

/// The state of a connection that sends much.
pub struct BulkSender {
    /// `None` while it is idle.
    membership: Option<Contribution>,
    grown: Contribution,
    /// The size to which its buffer is fixed, if it is.
    fixed_at: Option<u64>,
    /// What may still arrive within the window of a buffer that was shrunk.
    advertised_bytes: u64,
    /// The largest size that its buffer has had.
    largest_bytes: u64,
    /// How much of that size it has regained since it was fixed, while its share prevents the rest.
    restored_bytes: Option<u64>,
}

impl BulkSender {
    pub fn is_idle(&self) -> bool {
        self.membership.is_none()
    }

    /// Whether [`ReceiveBuffers::on_idle`] could free anything.
    pub fn takes_share(&self) -> bool {
        !self.is_idle() || self.grown.amount() > 0
    }

    fn on_read(&mut self, read_bytes: u64, buffer_bytes: u64) {
        self.advertised_bytes = self.advertised_bytes.saturating_sub(read_bytes);
        self.largest_bytes = self.largest_bytes.max(buffer_bytes);
    }

    /// Leaves the size to the kernel again, and grows the buffer toward its largest size, as far as `limit_bytes`.
    /// Returns the resulting size.
    fn restore(&mut self, socket: BorrowedFd<'_>, size: u64, limit_bytes: u64) -> io::Result<u64> {
        if self.fixed_at.take().is_some() {
            // Not every system can resume the tuning.
            let start = size.max(GROWTH_STEP_BYTES / 4);
            sockopt::set_socket_recv_buffer_size(socket, start as usize / 2)?;
            platform::resume_receive_buffer_tuning(socket);
            self.restored_bytes = Some(0);
        }
        let target = self.largest_bytes.min(limit_bytes);
        if self.restored_bytes.is_none_or(|it| it >= target) {
            return Ok(size);
        }
        platform::grow_receive_buffer(socket, target);
        self.restored_bytes = (target < self.largest_bytes).then_some(target);
        Ok(sockopt::socket_recv_buffer_size(socket)? as u64)
    }
}

impl ReceiveBuffers {
    pub fn new(limit_bytes: u64) -> ReceiveBuffers {
        ReceiveBuffers {
            limit_bytes,
            senders: Total::default(),
            grown_bytes: Total::default(),
        }
    }

    pub fn register(&self) -> BulkSender {
        BulkSender {
            membership: None,
            grown: self.grown_bytes.add(0),
            fixed_at: None,
            advertised_bytes: 0,
            largest_bytes: 0,
            restored_bytes: None,
        }
    }

    /// The size that a sender's buffer may have now.
    fn allowed_bytes(&self, sender: &BulkSender) -> u64 {
        let growth_bytes = self.limit_bytes / 2;
        let of_others = self.grown_bytes.get().saturating_sub(sender.grown.amount());
        let share = growth_bytes / self.senders.get().max(1);
        SIZE_BYTES_MIN + share.min(growth_bytes.saturating_sub(of_others))
    }

    /// Fixes the size of a buffer that could outgrow its share, and releases it once the share has doubled.
    /// `read_bytes` were read since the last check.
    pub fn check(
        &self,
        sender: &mut BulkSender,
        socket: BorrowedFd<'_>,
        read_bytes: usize,
    ) -> io::Result<()> {
        sender.membership.get_or_insert_with(|| self.senders.add(1));
        let mut size = sockopt::socket_recv_buffer_size(socket)? as u64;
        sender.on_read(read_bytes as u64, size);

        let allowed = self.allowed_bytes(sender);
        let may_change = sender.fixed_at.is_none_or(|old| allowed >= 2 * old);
        if may_change && size + GROWTH_STEP_BYTES <= allowed {
            size = sender.restore(socket, size, allowed - GROWTH_STEP_BYTES)?;
        } else if may_change || size > allowed {
            sender.advertised_bytes = sender.advertised_bytes.max(size);
            sockopt::set_socket_recv_buffer_size(socket, (allowed / 2).min(1 << 29) as usize)?;
            size = sockopt::socket_recv_buffer_size(socket)? as u64;
            sender.fixed_at = Some(allowed);
        }
        let grown = size
            .max(sender.advertised_bytes)
            .saturating_sub(SIZE_BYTES_MIN);
        sender.grown = self.grown_bytes.add(grown);
        Ok(())
    }

    /// An idle sender takes no share. It keeps the size of its buffer, unless the memory for growth is getting scarce.
    pub fn on_idle(&self, sender: &mut BulkSender, socket: BorrowedFd<'_>) -> io::Result<()> {
        sender.membership = None;
        if sender.grown.amount() > 0 && self.grown_bytes.get() > self.limit_bytes / 4 {
            sockopt::set_socket_recv_buffer_size(socket, SIZE_BYTES_MIN as usize / 2)?;
            sender.fixed_at = Some(SIZE_BYTES_MIN);
            sender.advertised_bytes = 0;
            sender.grown = self.grown_bytes.add(0);
        }
        Ok(())
    }

    pub fn usage(&self) -> PoolUsage {
        PoolUsage {
            name: "receive_buffers",
            limit_bytes: self.limit_bytes,
            used_bytes: self.senders.get() * SIZE_BYTES_MIN + self.grown_bytes.get(),
            waiting: None,
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};
    use std::os::fd::AsFd;

    use super::*;

    /// Checks the buffer of a new sender. Returns it with its socket.
    fn add_sender(buffers: &ReceiveBuffers) -> (BulkSender, TcpListener) {
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let mut sender = buffers.register();
        buffers.check(&mut sender, socket.as_fd(), 0).unwrap();
        (sender, socket)
    }

    fn size(socket: &TcpListener) -> u64 {
        sockopt::socket_recv_buffer_size(socket).unwrap() as u64
    }

    #[test]
    fn a_buffer_is_fixed_before_it_can_outgrow_its_share() {
        let buffers = ReceiveBuffers::new(6 * GROWTH_STEP_BYTES);
        let senders = [(); 4].map(|()| add_sender(&buffers));
        let is_fixed = senders.each_ref().map(|it| it.0.fixed_at.is_some());
        assert_eq!(is_fixed, [false, false, false, true]);
    }

    #[test]
    fn idle_senders_leave_the_memory_to_others() {
        let buffers = ReceiveBuffers::new(4 * GROWTH_STEP_BYTES);
        let mut senders = Vec::from_iter((0..100).map(|_| add_sender(&buffers)));
        assert!(senders[99].0.fixed_at.is_some());
        for (sender, socket) in &mut senders {
            buffers.on_idle(sender, socket.as_fd()).unwrap();
        }
        assert!(buffers.usage().used_bytes <= GROWTH_STEP_BYTES);
        let (sender, socket) = &mut senders[99];
        buffers.check(sender, socket.as_fd(), 0).unwrap();
        assert_eq!(sender.fixed_at, None);
    }

    #[test]
    #[cfg(not(feature = "portable"))]
    fn a_shrunk_buffer_grows_again_as_memory_becomes_free() {
        let buffers = ReceiveBuffers::new(8 * GROWTH_STEP_BYTES);
        let (mut sender, socket) = add_sender(&buffers);
        sender.largest_bytes = GROWTH_STEP_BYTES;

        let mut others = Vec::from_iter((0..100).map(|_| add_sender(&buffers)));
        buffers.check(&mut sender, socket.as_fd(), 0).unwrap();
        assert!(sender.fixed_at.is_some());
        assert!(size(&socket) <= 2 * SIZE_BYTES_MIN, "{}", size(&socket));

        // This share is large enough for the kernel's tuning, but not for the former size.
        others.truncate(2);
        buffers.check(&mut sender, socket.as_fd(), 0).unwrap();
        assert_eq!(sender.fixed_at, None);
        assert!(size(&socket) < GROWTH_STEP_BYTES / 2, "{}", size(&socket));

        others.clear();
        buffers.check(&mut sender, socket.as_fd(), 0).unwrap();
        assert!(size(&socket) >= GROWTH_STEP_BYTES / 2, "{}", size(&socket));
    }

    #[test]
    fn the_memory_of_a_shrunk_buffer_is_free_only_after_its_window_was_read() {
        let buffers = ReceiveBuffers::new(400_000);
        let (mut first, socket) = add_sender(&buffers);
        assert_eq!(size(&socket), SIZE_BYTES_MIN + 200_000);
        let (_second, second_socket) = add_sender(&buffers);
        assert_eq!(size(&second_socket), SIZE_BYTES_MIN);
        let mut grown_after = |read_bytes| {
            buffers
                .check(&mut first, socket.as_fd(), read_bytes)
                .unwrap();
            buffers.usage().used_bytes - 2 * SIZE_BYTES_MIN
        };
        assert_eq!(
            [0, 50_000, 1 << 20].map(&mut grown_after),
            [200_000, 150_000, 100_000]
        );
        assert_eq!(size(&socket), SIZE_BYTES_MIN + 100_000);
    }
}
