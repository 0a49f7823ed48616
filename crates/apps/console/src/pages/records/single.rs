//! One record on a page of its own.

use maud::{Html, html};
use milena_base::Uuid;
use milena_client::consumer::ConsumerRecord;
use milena_search::display::Format;
use milena_search::{Found, TransactionOutcome};
use milena_web::path;

use super::super::topic::tabs;
use super::filter::parse_number;
use super::render;
use super::schema_names::SchemaNames;
use super::search::{PageSearch, first_record_from};
use super::{TAB, send_again};
use crate::page::{Page, PageContext, PageResponse, new_client};
use crate::page_error::PageError;
use crate::parts::{hidden_field, time_element};
use crate::{queries, schemas};

pub const PAGE: Page = Page {
    path: "/topics/{}/records/{}/{}",
    name: None,
    show: |ctx| Box::pin(show(ctx)),
};

const IDENTITY_FIELD: &str = "record";

/// A record with the bytes that the log has.
pub struct StoredRecord {
    pub record: ConsumerRecord,
    pub outcome: Option<TransactionOutcome>,
    topic_id: Uuid,
}

impl StoredRecord {
    /// The first record at or after an offset, if there is one.
    pub async fn read_from(
        ctx: &PageContext,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<Option<StoredRecord>, PageError> {
        let mut client = new_client(&ctx.session);
        let metadata = queries::topic_metadata(&mut client, topic).await?;
        let query = first_record_from(topic, partition, offset);
        let mut search = PageSearch::begin(client, ctx.session.clone(), query, false).await?;
        Ok(search.next_match().await?.map(|found| StoredRecord {
            record: found.record,
            outcome: found.outcome,
            topic_id: metadata.topic_id,
        }))
    }

    /// An offset alone names another record after the topic was recreated or its log truncated.
    fn identity(&self) -> String {
        format!(
            "{}:{}:{}",
            self.topic_id, self.record.offset, self.record.leader_epoch
        )
    }

    /// Ties a form to this record.
    pub fn identity_field(&self) -> Html {
        hidden_field(IDENTITY_FIELD, &self.identity())
    }

    /// Whether the submitted form was shown with this record.
    pub fn is_confirmed(&self, ctx: &PageContext) -> bool {
        ctx.field(IDENTITY_FIELD) == self.identity()
    }

    pub fn heading(&self) -> Html {
        let ConsumerRecord {
            topic,
            partition,
            offset,
            ..
        } = &self.record;
        let list = path(&["topics", topic, TAB]);
        html! {
            p.lead { (render::position(topic, *partition, *offset)) }
            p {
                (time_element(self.record.timestamp)) " · "
                a href={ (list) "?from=offset&at=" (offset) "&partition=" (partition) } { "List the records from here" }
            }
        }
    }

    /// The key, value and headers, decoded with their schemas.
    pub async fn contents(&self, ctx: &PageContext) -> Html {
        let mut found = Found {
            record: self.record.clone(),
            outcome: self.outcome,
            schema: None,
        };
        if let Some(mut resolver) = schemas::resolver(&ctx.session) {
            found.schema = milena_search::decode(&mut resolver, &mut found.record).await;
        }
        let mut names = SchemaNames::new(&ctx.session, &self.record.topic);
        let schema = names.describe(found.schema.as_ref()).await;
        html! { div.single { (render::contents(&found, schema.as_ref(), Format::Auto, render::PAGE_LIMITS)) } }
    }
}

async fn show(mut ctx: PageContext) -> Result<PageResponse, PageError> {
    let topic = ctx.params[0].clone();
    let partition = parse_number(&ctx.params[1], "partition")?;
    let offset = parse_number(&ctx.params[2], "offset")?;
    let found = StoredRecord::read_from(&ctx, &topic, partition, offset).await?;
    let Some(stored) = found.filter(|it| it.record.offset == offset) else {
        return Err(PageError::not_found(format!(
            "Partition {partition} of {topic} has no record at offset {offset}. Retention or compaction may have deleted it."
        )));
    };
    if ctx.form.is_some() {
        return send_again::send(&mut ctx, &stored).await;
    }
    let contents = stored.contents(&ctx).await;
    let form = send_again::section(&mut ctx, &stored).await;
    let body = html! { (tabs(&topic, TAB)) (stored.heading()) (form) (contents) };
    PageResponse::page(topic, body)
}
