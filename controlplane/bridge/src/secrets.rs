//! Replaces `${env:NAME}` and `${file:PATH}` in values of the configuration.

use base::text;
use local::security_files::read_bounded;
use std::path::Path;

/// Errors name the variable or file, never its content.
pub fn expand(template: &str) -> Result<String, String> {
    let (mut expanded, mut rest) = (String::new(), template);
    while let Some((before, open)) = rest.split_once("${") {
        let (reference, after) = open.split_once('}').ok_or("\"${\" lacks its \"}\"")?;
        let secret = read(reference)?;
        if secret.trim().is_empty() {
            return Err(format!("{reference} is empty"));
        }
        expanded.extend([before, secret.trim()]);
        rest = after;
    }
    Ok(expanded + rest)
}

fn read(reference: &str) -> Result<String, String> {
    match reference.split_once(':') {
        Some(("env", name)) => {
            std::env::var(name).map_err(|_| format!("the environment variable {name} is not set"))
        }
        Some(("file", path)) => {
            let bytes =
                read_bounded(Path::new(path), BYTES_MAX).map_err(|error| format!("{path}: {error}"))?;
            let text = text::decode(&bytes).map_err(|_| format!("{path} must be {}", text::TEXT_ALLOWED))?;
            Ok(text.trim_start_matches('\u{feff}').to_owned())
        }
        _ => Err("\"${\" must be followed by \"env:\" or \"file:\"".to_owned()),
    }
}

const BYTES_MAX: usize = 16 << 10;
