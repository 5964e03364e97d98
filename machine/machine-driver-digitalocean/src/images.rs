//! Imports our disk image as a custom image, once for each URL and region. All machines share it, so `rm` keeps it.

use std::time::Instant;

use machine_cloud::Call;
use reqwest::Method;
use serde::Deserialize;
use serde_json::json;

use crate::api::{Api, ApiError, take};

const IMPORT: &str = "import the image";

#[derive(Deserialize)]
struct Image {
    id: u64,
    name: String,
    status: String,
    error_message: Option<String>,
}

impl Image {
    fn error(&self) -> Option<&str> {
        let message = self.error_message.as_deref().map(str::trim).filter(|message| !message.is_empty());
        message.or(["deleted", "retired"].contains(&self.status.as_str()).then_some("it was deleted"))
    }
}

impl Api {
    /// The id of the image at `url`, once it is available in `region`.
    pub(crate) async fn import_image(
        &self,
        call: &Call<'_>,
        url: &str,
        region: &str,
    ) -> Result<u64, ApiError> {
        let (mut image, start) = (self.find_or_import(url, region).await?, Instant::now());
        let path = format!("/v2/images/{}", image.id);
        if image.status != "available" {
            call.step(format!(
                "importing the image {}; this happens once and takes some minutes",
                image.name
            ));
        }
        while image.status != "available" {
            if let Some(reason) = image.error() {
                self.delete(&path, "remove the failed image").await?;
                return Err(ApiError::Refused {
                    what: format!("import {url}"),
                    status: 422,
                    said: reason.into(),
                });
            }
            if start.elapsed() >= self.timing().import() {
                return Err(ApiError::Lost {
                    what: IMPORT.into(),
                    reason: "it is still pending".into(),
                    after: None,
                });
            }
            tokio::time::sleep(self.timing().poll).await;
            image = take(&self.with_retries(Method::GET, &path, None, IMPORT).await?["image"], IMPORT)?;
        }
        Ok(image.id)
    }

    async fn find_or_import(&self, url: &str, region: &str) -> Result<Image, ApiError> {
        let name = format!("hostos-{region}-{:x}", md5::compute(url));
        let request = json!({ "name": name, "url": url, "region": region, "distribution": "Unknown", "tags": ["rmachine"] });
        let start = Instant::now();
        loop {
            let images: Vec<Image> = self.list("/v2/images?private=true&", "images").await?;
            if let Some(image) =
                images.into_iter().find(|image| image.name == name && image.error().is_none())
            {
                return Ok(image);
            }
            let response = self.once(Method::POST, "/v2/images", Some(&request), IMPORT).await;
            match response.and_then(|response| take(&response["image"], IMPORT)) {
                Err(error) if error.is_lost() && start.elapsed() < self.timing().call => {
                    tokio::time::sleep(self.timing().settle).await
                }
                result => return result,
            }
        }
    }
}
