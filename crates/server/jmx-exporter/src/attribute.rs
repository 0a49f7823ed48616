//! An attribute of an MBean, and the text that patterns are matched against.

use milena_config::java_double;
use milena_metrics::{BeanQuery, BeanValue};

#[derive(Clone, Copy)]
pub struct Attribute<'a> {
    pub bean: &'a BeanQuery,
    pub name: &'a str,
    pub value: BeanValue<'a>,
}

/// `kafka.log<type=Log, name=Size><>`. The second list is for composite values, and Kafka's MBeans have none.
pub fn bean_text(bean: &BeanQuery) -> String {
    let mut text = format!("{}<", bean.domain());
    for (index, (key, value)) in bean.properties().iter().enumerate() {
        text.extend([if index == 0 { "" } else { ", " }, key, "=", value]);
    }
    text + "><>"
}

impl Attribute<'_> {
    /// The value as Java prints it.
    pub fn value_text(&self) -> String {
        match self.value {
            BeanValue::Text(text) => text.to_owned(),
            BeanValue::Number(number) if number.fract() != 0.0 || self.is_double() => {
                java_double(number)
            }
            BeanValue::Number(number) => (number as i64).to_string(),
        }
    }

    /// Whether the attribute is a `Double` in Apache Kafka, and not an integer.
    fn is_double(&self) -> bool {
        const SUFFIXES: [&str; 7] = [
            "Percentile",
            "Rate",
            "-rate",
            "-total",
            "-avg",
            "-max",
            "-time",
        ];
        const NAMES: [&str; 5] = ["Min", "Max", "Mean", "StdDev", "connection-count"];
        let mut properties = self.bean.properties().iter();
        SUFFIXES.iter().any(|suffix| self.name.ends_with(suffix))
            || NAMES.contains(&self.name)
            || properties.any(|(key, value)| match key.as_str() {
                "type" => value == "client-metrics",
                "name" => value.contains("Idle"),
                _ => false,
            })
    }
}
