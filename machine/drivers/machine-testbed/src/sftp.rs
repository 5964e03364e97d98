//! The part of SFTP by which rmachine replaces a file on the fake host.

use russh_sftp::protocol::{FileAttributes, Handle, OpenFlags, SftpHandle, Status, StatusCode};
use russh_sftp::server::Handler;

use crate::host::Files;

/// An SFTP handler that stores uploads. A file's handle is its path.
pub(crate) struct Uploads {
    pub(crate) files: Files,
}

impl Handler for Uploads {
    type Error = StatusCode;

    fn unimplemented(&self) -> StatusCode {
        StatusCode::OpUnsupported
    }

    async fn open(
        &mut self,
        id: u32,
        path: String,
        _: OpenFlags,
        _: FileAttributes,
    ) -> Result<Handle, StatusCode> {
        Ok(Handle { id, handle: path.into() })
    }

    async fn write(
        &mut self,
        id: u32,
        handle: SftpHandle,
        _offset: u64,
        data: Vec<u8>,
    ) -> Result<Status, StatusCode> {
        let path = String::from_utf8(handle.into_bytes()).map_err(|_| StatusCode::Failure)?;
        self.files.lock().map_err(|_| StatusCode::Failure)?.entry(path).or_default().extend(data);
        Ok(success(id))
    }

    async fn close(&mut self, id: u32, _: SftpHandle) -> Result<Status, StatusCode> {
        Ok(success(id))
    }

    async fn rename(&mut self, id: u32, from: String, to: String) -> Result<Status, StatusCode> {
        let mut files = self.files.lock().map_err(|_| StatusCode::Failure)?;
        let contents = files.remove(&from).ok_or(StatusCode::NoSuchFile)?;
        files.insert(to, contents);
        Ok(success(id))
    }
}

fn success(id: u32) -> Status {
    Status { id, status_code: StatusCode::Ok, error_message: String::new(), language_tag: String::new() }
}
