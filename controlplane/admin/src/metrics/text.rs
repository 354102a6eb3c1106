//! Collects metrics and writes them as text.

use drivers::io::disk::DiskStats;
use num_traits::AsPrimitive;
use prometheus::TextEncoder;
use prometheus::proto::{self, Bucket, Histogram, LabelPair, Metric, MetricFamily, MetricType};
use store::db::COMMIT_MS;

/// Metrics by family, in the order of the text.
#[derive(Default)]
pub struct Text(Vec<MetricFamily>);

impl Text {
    /// Begins a family, to which the next samples belong.
    pub fn head(&mut self, name: &str, kind: MetricType, help: &str) {
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        self.0.push(family);
    }

    pub fn add(&mut self, metric: Metric) {
        self.0.last_mut().expect("a family has begun").mut_metric().push(metric);
    }

    pub fn sample(&mut self, labels: &[(&str, &str)], value: impl AsPrimitive<f64>) {
        let mut metric = labelled(labels);
        if self.0.last().is_some_and(|family| family.get_field_type() == MetricType::COUNTER) {
            let mut counter = proto::Counter::default();
            counter.set_value(value.as_());
            metric.set_counter(counter);
        } else {
            let mut gauge = proto::Gauge::default();
            gauge.set_value(value.as_());
            metric.set_gauge(gauge);
        }
        self.add(metric);
    }

    pub fn gauge(&mut self, name: &str, help: &str, value: impl AsPrimitive<f64>) {
        self.head(name, MetricType::GAUGE, help);
        self.sample(&[], value);
    }

    pub fn counter(&mut self, name: &str, help: &str, value: impl AsPrimitive<f64>) {
        self.head(name, MetricType::COUNTER, help);
        self.sample(&[], value);
    }

    pub fn encode(mut self) -> String {
        self.0.retain(|family| !family.get_metric().is_empty());
        TextEncoder::new().encode_to_string(&self.0).expect("every family has a name and metrics")
    }
}

pub fn flush_times(text: &mut Text, name: &str, help: &str, disk: &DiskStats) {
    text.head(name, MetricType::HISTOGRAM, help);
    let (mut metric, bounds) = (Metric::default(), COMMIT_MS.map(|ms| ms as f64 / 1e3));
    metric.set_histogram(histogram(&bounds, &disk.commit_buckets, disk.commit_time.as_secs_f64()));
    text.add(metric);
}

/// `counts` has one for each bound, and one for the rest.
pub fn histogram(bounds: &[f64], counts: &[u64], sum: f64) -> Histogram {
    let bucket = |(at, bound): (usize, &f64)| {
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(*bound);
        bucket.set_cumulative_count(counts[..=at].iter().sum());
        bucket
    };
    let mut histogram = Histogram::default();
    histogram.set_bucket(bounds.iter().enumerate().map(bucket).collect());
    histogram.set_sample_count(counts.iter().sum());
    histogram.set_sample_sum(sum);
    histogram
}

pub fn labelled(labels: &[(&str, &str)]) -> Metric {
    let pair = |(name, value): &(&str, &str)| {
        let mut pair = LabelPair::default();
        pair.set_name((*name).to_owned());
        pair.set_value((*value).to_owned());
        pair
    };
    Metric::from_label(labels.iter().map(pair).collect())
}
