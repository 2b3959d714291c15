//! Lets the role `postgres` log in again.

use std::rc::Rc;

use super::super::shared::Shared;
use super::call::{Reply, refused};
use shardforge_base::auth::scram::Verifier;

/// Restores the first superuser with the verifier of a new password. The answer has a sentence for each change.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RestoreSuperuser(pub Verifier);

impl RestoreSuperuser {
    pub(super) fn handle(self, shared: &Rc<Shared>, reply: Reply<Self>) {
        reply.answer_later(shared, async move |shared, _| {
            let instance = shared.instance.borrow().clone().filter(|_| shared.serving.get());
            instance
                .ok_or_else(|| refused("the node does not accept SQL yet"))?
                .restore_superuser(self.0)
                .await
        });
    }
}
