//! Converts between JSON and messages, by their *shapes*: the descriptions of their fields. Large
//! messages are converted outside the serving threads, and large requests only for authenticated
//! clients.

use bytes::Bytes;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::backend::Backend;
use super::json;
use super::shapes::Shape;

/// Most bytes converted on a serving thread, which takes a tenth of a millisecond.
const HERE_BYTES_MAX: usize = 64 << 10;

/// Converts the messages of one client.
#[derive(Clone)]
pub(super) struct Converter {
    backend: Backend,
    metadata: MetadataMap,
}

impl Converter {
    pub(super) const fn new(backend: Backend, metadata: MetadataMap) -> Self {
        Self { backend, metadata }
    }

    /// Reads the message at the beginning of a text. While a large text waits, it counts against
    /// the memory limit for incomplete messages.
    pub(super) async fn read(&self, shape: &'static Shape, text: Bytes) -> Result<Bytes, Status> {
        if text.len() <= HERE_BYTES_MAX {
            return json::read(shape, &text);
        }
        let mut arrival = self.backend.arrival();
        arrival.hold(text.len());
        let read = async {
            self.backend.check_name(&self.metadata).await?;
            self.backend.convert(move || json::read(shape, &text)).await?
        };
        arrival.or_refused(read).await?
    }

    /// Writes a message as JSON.
    pub(super) async fn write(
        &self,
        shape: &'static Shape,
        message: Bytes,
    ) -> Result<Bytes, Status> {
        match message.len() <= HERE_BYTES_MAX {
            true => json::message(shape, &message),
            false => self.backend.convert(move || json::message(shape, &message)).await?,
        }
    }
}
