//! Allocates ports that must be known before a node listens and must stay reserved while it is down.
//!
//! The system can reuse an ephemeral port as soon as it is closed. These ports are therefore below the ephemeral range,
//! and none is returned twice. A process claims them in blocks by listening on each block's first port.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::sync::Mutex;

const PORTS: Range<u16> = 10_000..32_700;
const BLOCK: u16 = 100;
/// Some programs also use the ports that follow the one they are given.
const PORT_SPACING: u16 = 5;

struct PortAllocator {
    blocks: Vec<TcpListener>,
    remaining: Range<u16>,
}

static PORT_ALLOCATOR: Mutex<PortAllocator> = Mutex::new(PortAllocator {
    blocks: Vec::new(),
    remaining: 0..0,
});

/// Returns free loopback ports that no other test gets. Prefer port 0 if the node can listen on it.
pub fn free_ports<const N: usize>() -> [u16; N] {
    let mut allocator = PORT_ALLOCATOR.lock().expect("no panic while held");
    [(); N].map(|()| allocator.next())
}

impl PortAllocator {
    fn next(&mut self) -> u16 {
        loop {
            if let Some(port) = self
                .remaining
                .find(|port| port % PORT_SPACING == 0 && listen(*port).is_some())
            {
                return port;
            }
            let mut firsts = PORTS.step_by(BLOCK.into());
            let block = firsts.find_map(|first| Some((first, listen(first)?)));
            let (first, block) = block.expect("a block of ports is free");
            self.blocks.push(block);
            self.remaining = first + 1..first + BLOCK;
        }
    }
}

fn listen(port: u16) -> Option<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()
}

#[cfg(test)]
mod tests {

    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_port_is_given_twice() {
        let (first, second) = (free_ports::<70>(), free_ports::<70>());
        let all: BTreeSet<u16> = first.into_iter().chain(second).collect();
        assert_eq!(all.len(), 140);
    }
}
