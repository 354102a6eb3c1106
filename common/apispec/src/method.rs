//! The methods that a path can serve.

use base::labels;

labels! {
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Method {
        Get = "GET",
        Head = "HEAD",
        Post = "POST",
        Put = "PUT",
        Patch = "PATCH",
        Delete = "DELETE",
        Options = "OPTIONS",
    }
}

impl Method {
    /// The keys of a path in specifications and in OpenAPI.
    pub(super) const KEYS: &[&str] = &["get", "head", "post", "put", "patch", "delete", "options"];

    pub fn parse(name: &str) -> Option<Self> {
        Self::from_name(name)
    }

    pub(super) fn key(self) -> &'static str {
        Self::KEYS[self as usize]
    }

    pub(super) fn is_safe(self) -> bool {
        matches!(self, Self::Get | Self::Head | Self::Options)
    }
}
