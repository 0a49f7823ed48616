//! The components that pages are built from. All of them escape their input.

mod amounts;
mod badge;
mod chart;
mod command_line;
mod config_value;
mod empty;
mod form;
mod frame;
mod json;
mod table;
mod tabs;
mod tiles;
mod timeline;

pub use amounts::{
    format_approximate, format_bytes, format_count, format_duration, format_ids, format_utc,
    pluralize, time_element,
};
pub use badge::state_badge;
pub use chart::last_hour_chart;
pub use command_line::{CommandLines, following_line, shell_quoted};
pub use config_value::{
    config_meaning, config_value, format_exact_duration, parse_config_value, quantity_of,
};
pub use empty::{empty_state, no_matches};
pub use form::{
    Button, checkbox, dropdown, field, form, hidden_field, multiline_field, name_field,
    search_form, secondary_button, served_line, time_field,
};
pub use frame::{Layout, error_banner};
pub use json::{colored_json, foldable_json};
pub use milena_config::units::{Quantity, parse_amount, plain_number};
pub use table::{Column, Table, number_column, table, text_column};
pub use tabs::tabs;
pub use tiles::tiles;
pub use timeline::{
    Series, format_byte_rate, format_latency, produce_latency_chart, throughput_chart, timeline,
};
