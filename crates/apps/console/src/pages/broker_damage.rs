//! The damaged files and the repairs on a broker's page. A broker without any has no such sections.

use maud::{Html, html};
use milena_admin::damage::{DamageReport, DamagedFile, Repair};
use milena_base::TopicPartition;
use milena_web::{Pairs, path};

use crate::parts::{table, text_column};

pub fn damage_sections(query: &Pairs, damage: &DamageReport) -> Html {
    html! {
        @if !damage.replicas.is_empty() {
            h2 id="damage" { "Damaged files" }
            (files_table(query, damage))
            p.soft { "The " a href="/" { "dashboard" } " shows what to do." }
        }
        @if !damage.segment_repairs.is_empty() {
            h2 id="segment-repairs" { "Repairs in place" }
            (repairs_table(query, &damage.segment_repairs))
        }
    }
}

fn partition_link(partition: &TopicPartition) -> Html {
    html! { a href=(path(&["topics", partition.topic.as_str()])) { (partition.to_string()) } }
}

fn files_table(query: &Pairs, damage: &DamageReport) -> Html {
    let replicas = damage.replicas.iter();
    let rows =
        replicas.flat_map(|(partition, files)| files.iter().map(move |file| (partition, file)));
    let columns = ["Partition", "File", "Offsets", "Damage"].map(text_column);
    table(query, &columns, rows, |(partition, file)| {
        file_row(partition, file)
    })
}

fn file_row(partition: &TopicPartition, file: &DamagedFile) -> Vec<Html> {
    vec![
        partition_link(partition),
        html! { code { (file.path) } },
        html! { @if let Some(offsets) = file.offsets_text() { (offsets) } @else { "–" } },
        html! { span.bad { (file.description) } },
    ]
}

fn repairs_table(query: &Pairs, repairs: &[Repair]) -> Html {
    let row = |repair: &&Repair| {
        vec![
            partition_link(&repair.partition),
            html! { (repair.progress()) },
            html! { @if let Some(file) = &repair.kept_path { code { (file) } } @else { "–" } },
        ]
    };
    let columns = ["Partition", "State", "Damaged copy"].map(text_column);
    table(query, &columns, repairs, row)
}
