//! The components that pages are built from. All of them escape their input.

mod amounts;
mod chart;
mod form;
mod frame;
mod line;
mod table;
mod tabs;
mod timeline;

pub use amounts::{bytes, count, many, span, time, utc};
pub use chart::last_hour;
pub use form::{
    Button, check_confirmed, choice, confirm, field, form, hidden, long_field, search, switch,
};
pub use frame::{Frame, trouble};
pub use line::Tools;
pub use table::{ROWS_MAX, left, other_pages, right, table};
pub use tabs::tabs;
pub use timeline::{Series, byte_rate, throughput, timeline};
