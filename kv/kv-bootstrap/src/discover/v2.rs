//! Implements v2 discovery. The discovery URL names a directory that holds `_config/size` and one key per member.

use http::{HeaderValue, Method, Request, header::CONTENT_TYPE};
use kv_client::fetch;
use kv_config::flags::DiscoveryFlags;
use serde::Deserialize;

use super::{Registration, Service, client_config};

const KEY_EXISTS: u32 = 105;

pub(super) struct Directory<'a> {
    url: &'a str,
    proxy: Option<&'a str>,
    client: kv_client::Config,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Response {
    node: Option<Node>,
    error_code: u32,
    message: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Node {
    key: String,
    value: String,
    nodes: Vec<Node>,
    created_index: i64,
}

impl<'a> Directory<'a> {
    pub(super) fn new(url: &'a str, flags: &'a DiscoveryFlags) -> Result<Self, String> {
        let proxy = Some(flags.discovery_proxy.as_str()).filter(|proxy| !proxy.is_empty());
        Ok(Self { url, proxy, client: client_config(vec![url.to_owned()], flags)? })
    }

    async fn send(&self, method: Method, path: &str, form: String) -> Result<Response, String> {
        let url = format!("{}{path}", self.url);
        let mut request = Request::new(form.into());
        *request.method_mut() = method;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(fetch::FORM));
        let response =
            async { fetch::read(&url, fetch::open(&url, request, &self.client, self.proxy).await?).await };
        let response = tokio::time::timeout(self.client.request_timeout, response).await;
        let (_, _, text) = response
            .map_err(|_| format!("{url} did not answer in time"))?
            .map_err(|error| error.to_string())?;
        serde_json::from_str(&text).map_err(|_| format!("not a response of a discovery service: {text}"))
    }
}

impl Service for Directory<'_> {
    async fn size(&self) -> Result<Option<String>, String> {
        Ok(self.send(Method::GET, "/_config/size", String::new()).await?.node.map(|node| node.value))
    }

    async fn members(&self) -> Result<Vec<Registration>, String> {
        let mut nodes = self.send(Method::GET, "", String::new()).await?.node.unwrap_or_default().nodes;
        nodes.retain(|node| !node.key.rsplit('/').next().unwrap_or("").starts_with('_'));
        let member =
            |node: Node| Registration { key: node.key, urls: node.value, created: node.created_index };
        Ok(nodes.into_iter().map(member).collect())
    }

    async fn register(&self, id: &str, urls: &str) -> Result<(), String> {
        let form = format!("value={}", escape(urls));
        let response = self.send(Method::PUT, &format!("/{id}?prevExist=false"), form).await?;
        if response.node.is_some() || response.error_code == KEY_EXISTS {
            Ok(())
        } else {
            Err(response.message)
        }
    }
}

fn escape(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte);
    text.bytes().map(|b| if plain(b) { char::from(b).to_string() } else { format!("%{b:02X}") }).collect()
}
