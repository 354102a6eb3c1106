//! Mistakes in a configuration file, each with its line and key.

/// An allowed key that has no effect.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{file}:{line}: {key}: {text}")]
pub struct Remark {
    pub file: String,
    pub line: usize,
    pub key: String,
    pub text: String,
}

/// One mistake of a configuration.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{file}:{line}: {key}: found {found}, allowed: {allowed}")]
pub struct ConfigError {
    pub file: String,
    pub line: usize,
    pub key: String,
    pub found: String,
    pub allowed: String,
}

/// All mistakes of a configuration, a line each.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
pub struct ConfigErrors(pub Vec<ConfigError>);
