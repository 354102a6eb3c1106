//! One HTTP request with a bounded answer. It follows no redirect; the caller bounds the time.

use http::{Method, StatusCode, header};
use http_client::Connection;
use local::tls::authorities;
use security::issuer::Target;
use serde_json::Value;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::spawn_blocking;

/// It is only logged.
pub type FetchError = Box<dyn std::error::Error + Send + Sync>;

/// The body and credentials of a request. Without a form it is a GET.
#[derive(Default)]
pub struct Content {
    pub form: Option<String>,
    pub authorization: Option<String>,
}

/// `ca_file`: the authorities to trust; empty: those of the system.
pub async fn request(
    target: Target,
    ca_file: String,
    Content { form, authorization }: Content,
    bytes_max: usize,
) -> Result<Vec<u8>, FetchError> {
    let Target { uri, host, port, is_tls } = target;
    let addresses = lookup_host((host.clone(), port)).await?;
    let addresses: Vec<_> = addresses.filter(|address| is_tls || address.ip().is_loopback()).collect();
    let stream = TcpStream::connect(&addresses[..]).await?;
    let tls = if is_tls { Some(spawn_blocking(move || authorities(&ca_file)).await??) } else { None };
    let mut connection = Connection::open(stream, &host, tls.as_ref()).await?;
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let mut request = http_client::request(Method::GET, authority, path);
    if form.is_some() {
        request =
            request.method(Method::POST).header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    }
    if let Some(authorization) = authorization {
        request = request.header(header::AUTHORIZATION, authorization);
    }
    let response = connection.send(request.body(form.unwrap_or_default().into())?).await?;
    let body = response.body.read(bytes_max).await;
    if response.status != StatusCode::OK {
        // Only the code (RFC 6749, 5.2): a description may repeat a secret.
        let body: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
        let code = body["error"].as_str().map(|code| format!(": {code:.64}")).unwrap_or_default();
        return Err(format!("the server answers {}{code}", response.status).into());
    }
    Ok(body?)
}
