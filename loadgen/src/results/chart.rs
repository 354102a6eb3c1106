//! Charts as inline SVG. All text is escaped here.

/// An element that contains only text.
pub fn element(tag: &str, text: &str) -> String {
    format!("<{tag}>{}</{tag}>", escape(text))
}

/// One horizontal bar for each row. The scale ends at `full` or at the largest value, whichever is more.
/// Returns nothing if no bar would be visible.
pub fn bars(title: &str, rows: &[(String, f64)], full: f64, format: fn(f64) -> String) -> String {
    let full = rows.iter().map(|(_, value)| *value).fold(full, f64::max);
    if rows.iter().all(|(_, value)| value / full * BAR_WIDTH < 1.0) {
        return String::new();
    }
    let mut shapes = String::new();
    for (index, (label, value)) in rows.iter().enumerate() {
        let top = index * ROW_HEIGHT;
        for (class, share) in [("track", 1.0), ("bar", value.max(0.0) / full)] {
            let width = share * BAR_WIDTH;
            shapes +=
                &format!(r#"<rect class="{class}" x="{BAR_X}" y="{top}" width="{width:.1}" height="16"/>"#);
        }
        for (x, text) in [(BAR_X - 8, escape(label)), (WIDTH, escape(&format(*value)))] {
            shapes += &format!(r#"<text x="{x}" y="{}">{text}</text>"#, top + 13);
        }
    }
    let (title, height) = (escape(title), rows.len() * ROW_HEIGHT);
    let svg =
        format!(r#"<svg role="img" aria-label="{title}" viewBox="0 0 {WIDTH} {height}">{shapes}</svg>"#);
    format!("<figure><figcaption>{title}</figcaption>{svg}</figure>\n")
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

const WIDTH: usize = 480;
const ROW_HEIGHT: usize = 22;
const BAR_X: usize = 130;
const BAR_WIDTH: f64 = 260.0;
