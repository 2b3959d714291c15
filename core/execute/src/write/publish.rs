//! Collects the published changes of a writer. They are sent or discarded together with its writes.

use super::TableWriter;
use crate::capture;
use crate::row_id::OldRow;
use shardforge_base::error::SqlError;
use shardforge_value::datum::Datum;

impl TableWriter<'_> {
    #[inline]
    pub(super) async fn publish(
        &mut self,
        old: Option<&OldRow>,
        new: Option<&[Datum]>,
    ) -> Result<(), SqlError> {
        if capture::may_publish(self.context) {
            let bytes = Box::pin(capture::row(&self.access, old, new, self.context)).await?;
            self.bytes += bytes;
            self.unsent = self.unsent.max(usize::from(0 < bytes));
        }
        Ok(())
    }
}
