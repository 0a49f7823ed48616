//! Metrics of a client since its start, with Kafka's names.

/// A metric with its group and name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Metric {
    pub group: &'static str,
    pub name: &'static str,
    pub value: f64,
}

/// Count, sum, mean and maximum of the recorded values.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sensor {
    count: u64,
    sum: f64,
    max: f64,
}

impl Sensor {
    pub(crate) fn record(&mut self, value: f64) {
        self.count += 1;
        self.sum += value;
        self.max = self.max.max(value);
    }

    /// As in Kafka, NaN if there is no value.
    pub(crate) fn mean(&self) -> f64 {
        self.sum / self.count as f64
    }

    pub(crate) fn max(&self) -> f64 {
        match self.count {
            0 => f64::NAN,
            _ => self.max,
        }
    }

    pub(crate) fn count(&self) -> f64 {
        self.count as f64
    }

    pub(crate) fn sum(&self) -> f64 {
        self.sum
    }
}
