//! CREATE SEQUENCE.

use crate::common::{names, temporary};
use crate::table::sequence::{apply, owner_column, with_defaults, write};
use shardforge_base::error::SqlError;
use shardforge_parser::ast::CreateSequence;
use shardforge_sql::context::execution::ExecContext;
use shardforge_sql::protocol::NoticeSeverity;
use shardforge_value::types::DataType;

pub(crate) async fn create(create: &CreateSequence, context: &ExecContext) -> Result<(), SqlError> {
    let schema = match create.is_temporary || temporary::action(&create.name, None).is_some() {
        true => temporary::schema_for(context, &create.name).await?,
        false => names::schema_for_new(context, &*context.open.catalog().await?, &create.name)?,
    };
    let catalog = context.open.catalog().await?;
    let name = &create.name.name().text;
    let database = context.facts.database.oid;
    if catalog.relation(database, &[], Some(&schema), name).is_some() {
        let exists = names::exists_already(name);
        if !create.if_not_exists {
            return Err(exists);
        }
        let notice = SqlError::new(exists.state, format!("{}, skipping", exists.message));
        context.notice(NoticeSeverity::Notice, notice);
        return Ok(());
    }
    let oid = context.new_number().await?;
    let mut made = with_defaults(context, oid, &schema, name, &DataType::Int8);
    apply(&create.options, &mut made, true, context).await?;
    if let Some(owner) = &create.options.owned_by {
        made.owned_by = owner_column(owner.as_ref(), &schema, context).await?;
    }
    names::hold_schema(context, &schema).await?;
    write(context, &made).await?;
    context.open.catalog_changed();
    Ok(())
}
