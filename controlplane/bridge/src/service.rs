//! Procedures that are HTTP requests.

use crate::callee::{BAD_GATEWAY, Call, CallError, Outcome, TOO_MANY_REQUESTS};
use crate::client::{Client, Request, Response, parse_method, parse_url};
use crate::headers;
use crate::token::Tokens;
use base::backoff::Backoff;
use base::uri::wamp;
use codec::wamp::{OwnedValue, Serializer};
use http::Method;
use http::header::{ACCEPT, CONTENT_TYPE, HeaderMap};
use http_client::reach;
use model::config::{self, Procedure};
use std::time::Duration;
use url::Url;

pub struct Service {
    pub config: config::Service,
    pub procedures: Vec<Procedure>,
    url: Url,
    headers: HeaderMap,
    tokens: Option<Tokens>,
}

impl Service {
    pub fn new(config: &config::Service, procedures: &[Procedure]) -> Result<Self, String> {
        Ok(Self {
            config: config.clone(),
            procedures: procedures.to_vec(),
            url: parse_url("url", &config.url)?,
            headers: headers::configured(&config.headers)?,
            tokens: (!config.token_url.is_empty()).then(|| Tokens::new(config)).transpose()?,
        })
    }

    pub async fn perform(&self, client: &Client, call: Call) -> Outcome {
        let request = self.request(call).map_err(CallError::invalid)?;
        let pauses = || (0..self.config.retries).map(|retry| RETRY.pause(retry));
        let Some(tokens) = &self.tokens else {
            return outcome(client, client.retrying(&request, pauses()).await?);
        };
        let token = tokens.get(client, None).await?;
        let response = client.retrying(&tokens.apply(&token, &request)?, pauses()).await?;
        if !matches!(response.status.as_u16(), 401 | 403) {
            return outcome(client, response);
        }
        let token = tokens.get(client, Some(&token)).await?;
        outcome(client, client.retrying(&tokens.apply(&token, &request)?, pauses()).await?)
    }

    fn request(&self, Call { procedure, args, kwargs, context, .. }: Call) -> Result<Request, String> {
        let procedure =
            self.procedures.iter().find(|it| it.uri == procedure).ok_or("the procedure is gone")?;
        let mut headers = headers::given(kwargs.get(HEADERS))?;
        headers.extend(self.headers.clone());
        headers::add_context(&mut headers, &context);
        headers.entry(ACCEPT).or_insert(headers::JSON);
        let mut url = self.url.clone();
        let path = fill(&procedure.path, &kwargs)?;
        url.set_path(&format!("{}{path}", self.url.path().trim_end_matches('/')));
        let (Some([]), OwnedValue::Dict(mut rest)) = (args.as_list(), kwargs) else {
            return Err("this procedure takes keyword arguments only".to_owned());
        };
        rest.retain(|(key, _)| key != HEADERS && !procedure.path.contains(&format!("{{{key}}}")));
        let mut request = Request::new(parse_method(&procedure.method)?, url, headers, self.config.timeout);
        if !request.method.is_safe() && request.method != Method::DELETE {
            request.headers.entry(CONTENT_TYPE).or_insert(headers::JSON);
            request.body = OwnedValue::Dict(rest).to_bytes(Serializer::Json).into();
            return Ok(request);
        }
        // The query of the configured URL is not the caller's to override.
        rest.retain(|(key, value)| !value.is_null() && self.url.query_pairs().all(|(own, _)| own != *key));
        for (key, value) in &rest {
            for value in value.as_list().unwrap_or(std::slice::from_ref(value)) {
                let text = scalar(value).ok_or_else(|| format!("{key:.64} cannot be part of a query"))?;
                request.url.query_pairs_mut().append_pair(key, &text);
                if request.url.as_str().len() > URL_BYTES_MAX {
                    return Err(format!("the URL would be longer than {URL_BYTES_MAX} bytes"));
                }
            }
        }
        Ok(request)
    }
}

/// Replaces each `{name}` by its argument, which stays within one segment.
fn fill(template: &str, kwargs: &OwnedValue) -> Result<String, String> {
    let mut parts = template.split('{');
    let mut path = parts.next().unwrap_or_default().to_owned();
    for (name, literal) in parts.filter_map(|part| part.split_once('}')) {
        let value = kwargs.get(name).and_then(scalar).filter(|value| !value.is_empty());
        let value = value.ok_or_else(|| format!("the keyword argument {name} must be a text or number"))?;
        let encoded = form_urlencoded::byte_serialize(value.as_bytes());
        path.extend(encoded.map(|piece| if piece == "+" { "%20" } else { piece }).chain([literal]));
    }
    if reach::has_dot_segment(&path) {
        return Err("\".\" and \"..\" cannot be part of a path".to_owned());
    }
    Ok(path)
}

fn scalar(value: &OwnedValue) -> Option<String> {
    match value {
        OwnedValue::Str(text) => Some(text.clone()),
        OwnedValue::Null | OwnedValue::Bin(_) | OwnedValue::List(_) | OwnedValue::Dict(_) => None,
        number => String::from_utf8(number.to_bytes(Serializer::Json)).ok(),
    }
}

fn outcome(client: &Client, response: Response) -> Outcome {
    let Response { status, headers, body, .. } = client.decompress(response)?;
    let is_json = headers.get(CONTENT_TYPE).is_none_or(|it| it.to_str().is_ok_and(|it| it.contains("json")));
    let body = match is_json.then(|| OwnedValue::decode(Serializer::Json, &body)) {
        Some(Ok(value)) => value,
        _ if body.is_empty() => OwnedValue::Null,
        _ => String::from_utf8(body).map_or_else(|error| error.into_bytes().into(), OwnedValue::Str),
    };
    let kwargs = OwnedValue::dict([("status", status.as_u16().into()), ("body", body)]);
    let uri = match status.as_u16() {
        200..=299 | 304 => return Ok((Vec::new(), kwargs)),
        401 | 403 => wamp::NOT_AUTHORIZED,
        404 => "wamp.error.not_found",
        408 | 504 => wamp::TIMEOUT,
        429 => TOO_MANY_REQUESTS,
        400..=499 => wamp::INVALID_ARGUMENT,
        _ => BAD_GATEWAY,
    };
    Err(CallError { uri, text: format!("the server answers {status}"), kwargs })
}

const HEADERS: &str = "_headers";
const RETRY: Backoff = Backoff { first: Duration::from_millis(300), max: Duration::from_millis(4_800) };
const URL_BYTES_MAX: usize = 32 << 10;
