//! Fetches a public file, such as a table of prices. It sends no key, and so may follow redirects.

use super::{Authorities, Dialer, Pool, Proxy};
use crate::limits::{DOWNLOAD_REDIRECTS_MAX, DOWNLOAD_WITHIN};
use bytes::Bytes;
use http::header::{HOST, LOCATION, USER_AGENT};
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper_util::client::proxy::matcher::Matcher;

/// The body at an `http` or `https` URL, of at most `bytes_max`. It blocks, for half a minute at most. `HTTPS_PROXY` and
/// `NO_PROXY` apply.
///
/// # Errors
/// Why there is no whole body, without the URL.
pub fn download(url: &str, bytes_max: usize) -> Result<Vec<u8>, String> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        let body = runtime.block_on(async {
            tokio::time::timeout(DOWNLOAD_WITHIN, follow(url, bytes_max)).await
        });
        // The lookup of a name cannot be cancelled.
        runtime.shutdown_background();
        body.map_err(|_| format!("the download takes over {DOWNLOAD_WITHIN:?}"))?
    };
    // The caller's thread may belong to another runtime.
    std::thread::scope(|scope| scope.spawn(run).join())
        .map_err(|_| "the download has failed".to_owned())?
}

async fn follow(url: &str, bytes_max: usize) -> Result<Vec<u8>, String> {
    let mut url = url.to_owned();
    for _ in 0..=DOWNLOAD_REDIRECTS_MAX {
        let uri: Uri = url.parse().map_err(|_| "this is no URL")?;
        let (scheme, host) = uri
            .scheme_str()
            .zip(uri.authority())
            .ok_or("this is no URL")?;
        if host.as_str().contains('@') {
            return Err("the URL must have no user or password".into());
        }
        let response = get(&uri, host.as_str()).await?;
        let (status, location) = (
            response.status(),
            response
                .headers()
                .get(LOCATION)
                .and_then(|it| it.to_str().ok()),
        );
        url = match location.filter(|_| status.is_redirection()) {
            Some(rest) if rest.starts_with("//") => format!("{scheme}:{rest}"),
            Some(path) if path.starts_with('/') => format!("{scheme}://{host}{path}"),
            Some(other) if scheme == "https" && !other.starts_with("https://") => {
                return Err("the server redirects to a URL without TLS".into());
            }
            Some(other) => other.to_owned(),
            None if !status.is_success() => return Err(format!("the server answers {status}")),
            None => {
                return match Limited::new(response.into_body(), bytes_max)
                    .collect()
                    .await
                {
                    Ok(body) => Ok(body.to_bytes().into()),
                    Err(error) if error.is::<LengthLimitError>() => {
                        Err(format!("it has more than {bytes_max} bytes"))
                    }
                    Err(error) => Err(format!("the download broke off: {error}")),
                };
            }
        };
    }
    Err("the server redirects too often".into())
}

async fn get(uri: &Uri, host: &str) -> Result<Response<Incoming>, String> {
    let tls = match uri.scheme_str() {
        Some("http") => None,
        Some("https") => {
            let file = weir_tls::system_authorities()
                .ok_or("this machine trusts no authority; install the package ca-certificates")?;
            Some(
                Authorities::read("the system's authorities", &file)
                    .map_err(|error| error.to_string())?
                    .0,
            )
        }
        Some(_) | None => return Err("a URL must begin with https:// or http://".into()),
    };
    // The proxy opens tunnels, which most allow only for TLS.
    let proxy = Matcher::from_env().intercept(uri).filter(|_| tls.is_some());
    let proxy = proxy.map(|it| Proxy {
        uri: it.uri().clone(),
        authorization: it.basic_auth().cloned(),
    });
    let dialer = Dialer::new(tls, proxy, DOWNLOAD_WITHIN / 3, DOWNLOAD_WITHIN);
    let request = Request::get(uri)
        .header(HOST, host)
        .header(USER_AGENT, "weir")
        .body(Bytes::new());
    let connected = Pool::over(None)
        .connect(&dialer, request.map_err(|error| error.to_string())?)
        .await;
    let sent = connected.map_err(|error| error.to_string())?.send().await;
    sent.map_err(|error| error.to_string())
}
