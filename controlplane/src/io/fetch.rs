//! One HTTP request with a bounded answer. It follows no redirect; the caller bounds the time.

use crate::io::security_files::read_bounded;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode, Uri, header};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use security::issuer::Target;
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// It is only logged.
pub type FetchError = Box<dyn std::error::Error + Send + Sync>;

/// What a request has besides its target. Without a form it is a GET.
#[derive(Default)]
pub struct Content {
    pub form: Option<String>,
    pub authorization: Option<String>,
}

/// `ca_file`: the authorities to trust; empty: those of the system.
pub async fn request(
    target: Target,
    ca_file: String,
    content: Content,
    bytes_max: usize,
) -> Result<Vec<u8>, FetchError> {
    let Target { uri, host, port, is_tls } = target;
    let addresses = lookup_host((host.clone(), port)).await?;
    let addresses: Vec<_> = addresses.filter(|address| is_tls || address.ip().is_loopback()).collect();
    let stream = TcpStream::connect(&addresses[..]).await?;
    if !is_tls {
        return exchange(stream, &uri, content, bytes_max).await;
    }
    let roots = tokio::task::spawn_blocking(move || authorities(ca_file)).await??;
    let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let stream = TlsConnector::from(Arc::new(config)).connect(ServerName::try_from(host)?, stream).await?;
    exchange(stream, &uri, content, bytes_max).await
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    uri: &Uri,
    Content { form, authorization }: Content,
    bytes_max: usize,
) -> Result<Vec<u8>, FetchError> {
    let mut request = Request::get(uri.path_and_query().map_or("/", |path| path.as_str()))
        .header(header::HOST, uri.authority().map_or("", |authority| authority.as_str()))
        .header(header::USER_AGENT, concat!("signalbox/", env!("CARGO_PKG_VERSION")));
    if form.is_some() {
        request = request.method("POST").header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    }
    if let Some(authorization) = authorization {
        request = request.header(header::AUTHORIZATION, authorization);
    }
    let request = request.body(form.map_or_else(Body::empty, Body::from))?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let answer = async {
        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = to_bytes(Body::new(response.into_body()), bytes_max).await;
        if status != StatusCode::OK {
            // Only the code (RFC 6749, 5.2): a description may repeat a secret.
            let body: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
            let code = body["error"].as_str().map(|code| format!(": {code:.64}")).unwrap_or_default();
            return Err(format!("the server answers {status}{code}").into());
        }
        Ok(body?.into())
    };
    let mut answer = std::pin::pin!(answer);
    tokio::select! {
        answer = &mut answer => return answer,
        _ = connection => {}
    }
    // Many servers close without ending TLS properly; the answer knows whether it is complete.
    answer.await
}

/// Reads the authorities to trust; an empty `ca_file` means those of the system.
pub fn authorities(ca_file: String) -> Result<RootCertStore, FetchError> {
    let path = (!ca_file.is_empty())
        .then(|| PathBuf::from(ca_file))
        .or_else(|| std::env::var_os("SSL_CERT_FILE").map(PathBuf::from))
        .or_else(|| BUNDLES.iter().find(|path| Path::new(path).exists()).map(PathBuf::from))
        .ok_or("this system has no certificate authorities; install ca-certificates or set ca_file")?;
    let pem =
        read_bounded(&path, BUNDLE_BYTES_MAX).map_err(|error| format!("{}: {error}", path.display()))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(
        CertificateDer::pem_slice_iter(&base::text::pem(&pem)).map_while(Result::ok),
    );
    if roots.is_empty() {
        return Err(format!("{} has no certificate", path.display()).into());
    }
    Ok(roots)
}

/// Where Debian and Alpine, Fedora, and SUSE keep their authorities.
const BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
];
const BUNDLE_BYTES_MAX: usize = 4 << 20;
