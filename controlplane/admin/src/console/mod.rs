//! The console: a page for operators, and the sources of its data.
//!
//! ```text
//! shards' reports ─▶ history ─┬▶ events ─▶ GET /console/events ─┬▶ page
//! surveys ─┬───────▶ nodes ───┘                                 │
//!          └───────▶ lists ─────────────▶ GET /console/… ───────┘
//! ```
//! Only the history is kept up while nobody looks. Each event is made once for all viewers. The page changes
//! things through `POST /call`, so it has the permissions and the audit log of every other client.

mod events;
mod history;
pub(super) mod lists;
mod nodes;
pub(super) mod page;
pub(super) mod trace;

pub use events::Console;

use crate::access::Need;
use crate::route::{Passed, Route};

pub(super) fn routes() -> Vec<Route> {
    let list = |request, procedure, summary| {
        Route::calls(request, procedure, Passed::Keywords, summary)
            .query("search", "string", "Text to look for")
            .query("after", "string", "`next` of the page before")
            .query("limit", "integer", "Most rows, up to 50")
            .answers("{rows: [object], next: string|null, partial: boolean, checked?: integer}")
    };
    let in_realm = |route: Route| route.query("realm", "string", "The realm to search");
    let held = |route| in_realm(route).query("session", "integer", "Only those of this session");
    vec![
        Route::handled("GET /console/assets/{version}/{file}", page::asset, "Get a file of the console")
            .needs(Need::Nothing)
            .answers_as("*/*"),
        Route::handled("GET /console/events", events::follow, "Follow cores and nodes")
            .answers_as("text/event-stream"),
        list("GET /console/realms", "console.realms.list", "Search realms"),
        list("GET /console/refusals", "console.refusals.list", "Search refused clients"),
        in_realm(list("GET /console/sessions", "console.sessions.list", "Search sessions"))
            .query("registration", "integer", "Only the callees of this registration")
            .query("subscription", "integer", "Only the subscribers of this subscription"),
        Route::calls(
            "GET /console/sessions/{session}/trace",
            "console.trace.list",
            Passed::Keywords,
            "Read the trace of a session",
        )
        .query("realm", "string", "The realm of the session")
        .query("after", "string", "`next` of the page before")
        .query("limit", "integer", "Most rows, up to 50")
        .answers("{trace: object|null, rows: [object], next: string|null, partial: boolean}"),
        held(list("GET /console/registrations", "console.registrations.list", "Search registrations")),
        held(list("GET /console/subscriptions", "console.subscriptions.list", "Search subscriptions")),
    ]
}
