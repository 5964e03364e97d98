//! Implements v3 discovery, which uses the keys `_config/size` and `members/ID` below `/_etcd/registry/TOKEN` in
//! another cluster.

use kv_api::mvccpb::KeyValue;
use kv_client::Client;
use kv_config::{flags::DiscoveryFlags, items};

use super::{Registration, Service, client_config, retry};

pub(super) struct Store {
    client: Client,
    prefix: String,
}

impl Store {
    pub(super) async fn connect(flags: &DiscoveryFlags) -> Result<Self, String> {
        let mut config = client_config(items(&flags.discovery_endpoints), flags)?;
        let (user, password) = match (flags.discovery_user.as_str(), flags.discovery_password.as_str()) {
            (user, "") => user.split_once(':').unwrap_or((user, "")),
            both => both,
        };
        if !user.is_empty() {
            let anonymous = Client::new(config.clone()).map_err(reason)?;
            config.token =
                Some(retry(|| async { anonymous.log_in(user, password).await.map_err(reason) }).await?);
        }
        let prefix = format!("/_etcd/registry/{}", flags.discovery_token.trim_matches('/'));
        Ok(Self { client: Client::new(config).map_err(reason)?, prefix })
    }
}

impl Service for Store {
    async fn size(&self) -> Result<Option<String>, String> {
        let pair = self.client.get(format!("{}/_config/size", self.prefix)).await.map_err(reason)?;
        Ok(pair.map(|pair| text(&pair.value)))
    }

    async fn members(&self) -> Result<Vec<Registration>, String> {
        let pairs = self.client.get_prefix(format!("{}/members/", self.prefix)).await.map_err(reason)?.kvs;
        let member = |pair: &KeyValue| Registration {
            key: text(&pair.key),
            urls: text(&pair.value),
            created: pair.create_revision,
        };
        Ok(pairs.iter().map(member).filter(|member| member.urls.contains('=')).collect())
    }

    async fn register(&self, id: &str, urls: &str) -> Result<(), String> {
        self.client
            .put(format!("{}/members/{id}", self.prefix), urls.to_owned())
            .await
            .map(drop)
            .map_err(reason)
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim().to_owned()
}

fn reason(error: impl std::error::Error) -> String {
    error.to_string()
}
