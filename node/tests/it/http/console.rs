//! The files of the console. What the page does with them is tested in a browser, in `node/console/test`.

use crate::support::start;
use reqwest::StatusCode;

#[tokio::test]
async fn every_node_serves_the_page() {
    let cluster = start(3).await;
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    for address in cluster.client_addresses() {
        let page = http.get(format!("http://{address}/")).send().await.unwrap();
        assert!(page.text().await.unwrap().starts_with("<!doctype html>"));
    }
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_link_from_anywhere_opens_the_page_and_a_browser_keeps_it() {
    let cluster = start(1).await;
    let url = format!("http://{}/", cluster.client_addresses()[0]);
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let linked = http.get(format!("{url}?from=chat"));
    let page = linked
        .header("sec-fetch-site", "cross-site")
        .send()
        .await
        .unwrap();
    assert_eq!(page.status(), StatusCode::OK);
    let header = |name: &str| page.headers()[name].to_str().unwrap().to_owned();
    assert_eq!(header("content-type"), "text/html; charset=utf-8");
    let policy = header("content-security-policy");
    assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"));
    assert!(policy.contains("frame-ancestors 'none'"));
    let tag = header("etag");
    assert!(page.text().await.unwrap().starts_with("<!doctype html>"));

    for (known, status) in [
        (tag.clone(), StatusCode::NOT_MODIFIED),
        (format!("W/{tag}"), StatusCode::NOT_MODIFIED),
        ("\"0\"".into(), StatusCode::OK),
    ] {
        let again = http.get(&url).header("if-none-match", known).send().await;
        assert_eq!(again.unwrap().status(), status);
    }
    let posted = http.post(&url).send().await.unwrap();
    assert_eq!(posted.status(), StatusCode::METHOD_NOT_ALLOWED);
    let missing = http.get(format!("{url}console/missing.js")).send().await;
    assert_eq!(missing.unwrap().status(), StatusCode::NOT_FOUND);
    cluster.shutdown().await;
}
