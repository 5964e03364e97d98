//! The calls for the backups of volumes. They need a manager, and an administrator's certificate.

use http::Method;
use serde::Deserialize;
use serde_json::json;
use swarm_api::Timestamp;
use swarm_api::volumes::{Backup, SavedVolume};

use crate::{Client, Error, Request};

impl Client {
    /// Starts a backup of a volume. Returns a time that the volume's `last_backup` reaches when the backup has
    /// succeeded. If it fails, the volume gets a `backup_error` instead.
    pub async fn back_up_volume(&self, id: &str) -> Result<Timestamp, Error> {
        #[derive(Deserialize)]
        struct Started {
            time: Timestamp,
        }
        let answer = self.call(Request::new(Method::POST, &format!("/volumes/{id}/backup"))).await?;
        Ok(serde_json::from_slice::<Started>(&answer)?.time)
    }

    /// Lists the backups of a volume, the oldest first. The volume need not have a record any more.
    pub async fn volume_backups(&self, id: &str) -> Result<Vec<Backup>, Error> {
        self.get(&format!("/volumes/{id}/backups")).await
    }

    /// Lists all volumes that have a backup in the cluster's bucket.
    pub async fn saved_volumes(&self) -> Result<Vec<SavedVolume>, Error> {
        self.get("/volume-backups").await
    }

    /// Returns the password of a volume's backups, encrypted for the owner of `backup.key`, in hexadecimal.
    pub async fn encrypted_backup_password(&self, id: &str) -> Result<String, Error> {
        #[derive(Deserialize)]
        struct Password {
            encrypted: String,
        }
        Ok(self.get::<Password>(&format!("/volumes/{id}/backup-password")).await?.encrypted)
    }

    /// Gives the cluster the password of backups that another cluster made. A wrong password is refused.
    pub async fn set_backup_password(&self, id: &str, password: &str) -> Result<(), Error> {
        let request = Request::new(Method::PUT, &format!("/volumes/{id}/backup-password"));
        self.call(request.with_body(json!({ "password": password }).to_string())).await.map(drop)
    }
}
