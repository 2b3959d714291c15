//! The protocol's FunctionCall message. Drivers use it for large objects.

use std::rc::Rc;

use crate::run::{Completion, Request};
use crate::session::{Flow, Session};
use shardforge_base::error::{SqlError, sqlstate};
use shardforge_planner::catalog::descriptor::FIRST_USER_OID;
use shardforge_sql::context::wire::Formats;
use shardforge_sql::protocol::ClientRequest;
use shardforge_value::functions::{self, FunctionId};

impl Session {
    /// Handles a FunctionCall message, including ReadyForQuery.
    pub(crate) async fn call_function(&mut self, call: ClientRequest) -> Flow {
        // A mark completes the rows so far as a reply.
        self.replies.mark();
        self.replies.is_of_function = true;
        let result = self.run_function(call).await;
        self.replies.mark();
        self.replies.is_of_function = false;
        self.services.pause_if_spent().await;
        self.end_running();
        if let Err(error) = result {
            self.fail(error).await?;
        }
        self.sync().await
    }

    /// Runs the call as a query, so that it has the same checks and is repeated in the same way.
    async fn run_function(&mut self, call: ClientRequest) -> Result<(), SqlError> {
        let ClientRequest::FunctionCall { function, formats, arguments, result_format } = call
        else {
            return Ok(());
        };
        let def = match functions::by_id(FunctionId(function)).filter(|def| !def.internal) {
            Some(def) if !def.returns_set() && !def.combines_rows() => def,
            None if function < FIRST_USER_OID => {
                let message = format!("function with OID {function} does not exist");
                return Err(SqlError::new(sqlstate::UNDEFINED_FUNCTION, message));
            }
            _ => return Err(SqlError::unsupported("a FunctionCall message for this function")),
        };
        let list = Vec::from_iter((1..=def.args.len()).map(|number| format!("${number}")));
        let sql = format!("SELECT pg_catalog.{}({})", def.name, list.join(", "));
        self.begin_running(&sql);
        let prepared = Rc::new(self.prepare(&sql, def.args).await?);
        let parameters = self.decode_parameters(def.name, &prepared, &arguments, &formats)?;
        let request = Request {
            prepared,
            parameters,
            formats: Some(Formats::All(result_format)),
            autocommit: true,
        };
        if let Completion::Tag(tag) = self.run_retried(&request).await? {
            self.observe_success(&request.prepared, &tag);
        }
        Ok(())
    }
}
