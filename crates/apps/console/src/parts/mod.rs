//! What pages are made of. Each part is markup in which everything is escaped.

mod amounts;
mod chart;
mod form;
mod frame;
mod line;
mod table;
mod tabs;

pub use amounts::{bytes, count, many, names, span, time, utc};
pub use chart::last_hour;
pub use form::{
    Button, check_confirmed, choice, confirm, field, form, hidden, long_field, search, switch,
};
pub use frame::{Frame, trouble};
pub use line::Tools;
pub use table::{ROWS_MAX, left, other_pages, right, table};
pub use tabs::tabs;
