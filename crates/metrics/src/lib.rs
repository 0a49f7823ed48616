//! `metrics` counts, and says under which of Kafka's names a number is shown.
//!
//! A [`Family`] is one metric with all its series. Whoever has numbers hands them to a [`Sink`], family by family; a sink is
//! Prometheus' text ([`Text`]), or any other way to show them. So each number is named and computed in one place.
#![forbid(unsafe_code)]

mod beans;
mod choice;
mod count;
mod distribution;
mod histogram;
mod recent;
mod text;
mod unnamed;

pub use beans::{BeanQuery, Beans};
pub use choice::{Choice, Chosen};
pub use count::{Counter, Gauge, Tally};
pub use distribution::Distribution;
pub use histogram::{Histogram, QUANTILES};
pub use recent::Recent;
pub use text::Text;
pub use unnamed::Unnamed;

/// One metric with all its series. Those of this node are statics; what clients push is named by them.
#[derive(Debug, PartialEq, Eq)]
pub struct Family<'a> {
    /// Prometheus' name: for Kafka's metrics the one that the usual rules of the JMX exporter give.
    pub name: &'a str,
    pub kind: Kind,
    pub help: &'a str,
    /// Where Apache Kafka shows it by JMX; `None` for what only Milena has.
    pub bean: Option<Bean>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Only grows, until the node starts again.
    Counter,
    Gauge,
}

impl Family<'static> {
    /// What Kafka shows as a meter: the attribute `Count`.
    pub const fn meter(
        name: &'static str,
        bean: &'static str,
        help: &'static str,
    ) -> Family<'static> {
        let attribute = "Count";
        Family {
            name,
            kind: Kind::Counter,
            help,
            bean: Some(Bean {
                name: bean,
                attribute,
            }),
        }
    }

    /// What Kafka shows as a gauge: the attribute `Value`.
    pub const fn gauge(
        name: &'static str,
        bean: &'static str,
        help: &'static str,
    ) -> Family<'static> {
        let attribute = "Value";
        Family {
            name,
            kind: Kind::Gauge,
            help,
            bean: Some(Bean {
                name: bean,
                attribute,
            }),
        }
    }

    /// An attribute of an MBean that has many of them.
    pub const fn attribute(
        kind: Kind,
        name: &'static str,
        bean: &'static str,
        attribute: &'static str,
        help: &'static str,
    ) -> Family<'static> {
        Family {
            name,
            kind,
            help,
            bean: Some(Bean {
                name: bean,
                attribute,
            }),
        }
    }

    /// What only Milena has, or no MBean shows.
    pub const fn own(kind: Kind, name: &'static str, help: &'static str) -> Family<'static> {
        Family {
            name,
            kind,
            help,
            bean: None,
        }
    }
}

/// An attribute of an MBean, for example `Value` of `kafka.server:type=ReplicaManager,name=LeaderCount`. The series' labels are
/// the other properties of the MBean's name, except `quantile`: 0.99 is the attribute `99thPercentile`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bean {
    pub name: &'static str,
    pub attribute: &'static str,
}

/// A label's value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Label<'a> {
    Text(&'a str),
    Number(i64),
}

impl<'a> From<&'a str> for Label<'a> {
    fn from(text: &'a str) -> Self {
        Label::Text(text)
    }
}

impl From<i32> for Label<'_> {
    fn from(number: i32) -> Self {
        Label::Number(number.into())
    }
}

/// Takes the numbers of one look at the node.
pub trait Sink {
    /// The next series belong to this family. False: nobody wants them, and they need not be computed.
    fn family(&mut self, family: &Family<'_>) -> bool;

    fn series(&mut self, labels: &[(&str, Label<'_>)], value: f64);

    /// A family of one series without labels.
    fn one(&mut self, family: &Family<'_>, value: f64) {
        if self.family(family) {
            self.series(&[], value);
        }
    }
}
