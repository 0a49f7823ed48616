//! The client against mock servers on the loopback interface.

mod client;
mod mock;
mod refresh;
