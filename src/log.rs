//! The log of both processes: one line per event on standard error, as text or JSON. The level and format can
//! change at run time.

use cli::print_message;
use model::config::{self, Config};
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::{DefaultFields, Format, Full, Json, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, format};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, fmt, reload};

#[derive(Clone)]
pub struct Log {
    level: reload::Handle<LevelFilter, Registry>,
    is_json: Arc<AtomicBool>,
}

/// Both formats, and which one is in use.
struct Lines {
    text: Format<Full>,
    json: Format<Json>,
    is_json: Arc<AtomicBool>,
}

impl Log {
    pub fn start(config: &Config) -> Self {
        let (filter, level) = reload::Layer::new(level(&config.log));
        let is_json = Arc::new(AtomicBool::new(config.log.json));
        let lines = Lines {
            text: format(),
            json: format().json().flatten_event(true).with_current_span(false).with_span_list(false),
            is_json: Arc::clone(&is_json),
        };
        let lines = fmt::layer()
            .event_format(lines)
            .with_writer(io::stderr)
            .with_ansi(io::stderr().is_terminal())
            // If standard error is closed, reporting that there would end the process.
            .log_internal_errors(false);
        // This only fails if a log was started before.
        let _ = tracing_subscriber::registry().with(filter).with(lines).try_init();
        Self { level, is_json }
    }

    /// Applies the settings in `[log]`.
    pub fn change(&self, config: &config::Log) {
        self.is_json.store(config.json, Relaxed);
        // This only fails when the process is ending.
        let _ = self.level.reload(level(config));
    }

    pub fn fail(&self, reason: &str) {
        if self.is_json.load(Relaxed) {
            tracing::error!("{reason}");
        } else {
            print_message(reason);
        }
    }
}

impl<S> FormatEvent<S, DefaultFields> for Lines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, DefaultFields>,
        writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        if self.is_json.load(Relaxed) {
            self.json.format_event(context, writer, event)
        } else {
            self.text.format_event(context, writer, event)
        }
    }
}

/// The level was validated with the configuration.
fn level(config: &config::Log) -> LevelFilter {
    config.level.parse().unwrap_or(LevelFilter::INFO)
}
