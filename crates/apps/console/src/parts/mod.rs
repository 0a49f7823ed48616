//! The components that pages are built from. All of them escape their input.

mod amounts;
mod chart;
mod command_line;
mod form;
mod frame;
mod table;
mod tabs;
mod tiles;
mod timeline;

pub use amounts::{bytes, count, duration, pluralize, time, utc};
pub use chart::last_hour;
pub use command_line::{CommandLines, quoted};
pub use form::{
    Button, check_confirmed, choice, confirm, field, form, hidden, long_field, search,
    second_button, switch,
};
pub use frame::{Layout, error_banner};
pub use table::{ROWS_PER_PAGE, left, pagination, right, table};
pub use tabs::tabs;
pub use tiles::tiles;
pub use timeline::{Series, byte_rate, latency, produce_latency, throughput, timeline};
