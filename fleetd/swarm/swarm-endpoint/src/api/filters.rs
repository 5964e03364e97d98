//! The filters of list requests that only the endpoint can apply. All other filters are left to the engines.

use std::sync::Arc;

use serde_json::{Map, Value};
use swarm_api::ApiError;

use super::Call;
use crate::Result;
use crate::engine::Engine;
use crate::engines::{Answers, query_all};

impl Call<'_> {
    /// Removes a filter from the request, and returns its values.
    pub(super) fn take_filter(&mut self, name: &str) -> Result<Vec<String>> {
        let mut filters: Map<String, Value> = match self.request.parameter("filters") {
            "" | "null" => Map::new(),
            text => serde_json::from_str(text)
                .map_err(|error| ApiError::bad_request(format!("invalid filter: {error}")))?,
        };
        let values = match filters.remove(name) {
            None => Vec::new(),
            Some(Value::Object(set)) => set.into_iter().map(|(value, _)| value).collect(),
            Some(list) => serde_json::from_value(list)
                .map_err(|_| ApiError::bad_request(format!("invalid filter '{name}'")))?,
        };
        let rest = if filters.is_empty() { String::new() } else { Value::Object(filters).to_string() };
        self.request.set("filters", &rest);
        Ok(values)
    }

    /// The engines that pass the filter `node`, whether they are up or not.
    pub(super) async fn selected_engines(&mut self) -> Result<Vec<Arc<Engine>>> {
        let names = self.take_filter("node")?;
        let mut engines = self.engines.all().await;
        engines.retain(|engine| is_selected(engine, &names));
        Ok(engines)
    }

    /// Sends the request to each of `engines` that is up. Returns an empty list if no engine is up.
    pub(super) async fn gather(&mut self, mut engines: Vec<Arc<Engine>>) -> Result<Answers<Value>> {
        engines.retain(|engine| engine.is_up());
        if engines.is_empty() { Ok(Vec::new()) } else { query_all(&engines, &self.request).await }
    }

    pub(super) async fn gather_selected(&mut self) -> Result<Answers<Value>> {
        let engines = self.selected_engines().await?;
        self.gather(engines).await
    }
}

pub(super) fn is_selected(engine: &Engine, names: &[String]) -> bool {
    names.is_empty() || names.iter().any(|name| engine.is_called(name))
}
