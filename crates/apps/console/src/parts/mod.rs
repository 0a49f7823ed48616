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

pub use amounts::{format_bytes, format_count, format_duration, pluralize, time_element, format_utc};
pub use chart::last_hour_chart;
pub use command_line::{CommandLines, shell_quoted};
pub use form::{
    Button, check_confirmed, dropdown, confirm_field, field, form, hidden_field, multiline_field, search_form,
    secondary_button, checkbox,
};
pub use frame::{Layout, error_banner};
pub use table::{ROWS_PER_PAGE, text_column, pagination, number_column, table};
pub use tabs::tabs;
pub use tiles::tiles;
pub use timeline::{Series, format_byte_rate, format_latency, produce_latency_chart, throughput_chart, timeline};
