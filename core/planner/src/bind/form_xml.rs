//! Binds the expressions of SQL/XML.

use std::collections::BTreeSet;

use shardforge_base::error::{SqlError, sqlstate};
use shardforge_parser::ast::{self, ExprKind, FormClauses, FormKind, Literal};
use shardforge_value::datum::Datum;
use shardforge_value::expr::Expr;
use shardforge_value::functions::FormFunction;
use shardforge_value::types::type_table::oid;
use shardforge_value::types::xml::escaped_name;
use shardforge_value::types::{CastContext, DataType};

use super::binder::{Binder, Typed};
use super::form::{is_stable, syntax, word};

impl Binder<'_> {
    /// Binds an argument of the form `what`, and casts it as an assignment does.
    pub(super) fn xml_argument(
        &mut self,
        expr: &ast::Expr,
        to: &DataType,
        what: &str,
    ) -> Result<Expr, SqlError> {
        let value = self.expr(expr)?;
        let from = value.ty.clone();
        let value = self.try_coerce(value, to, CastContext::Assignment)?;
        value.map(|value| value.expr).ok_or_else(|| {
            let message = format!("argument of {what} must be type {to}, not type {from}");
            SqlError::new(sqlstate::DATATYPE_MISMATCH, message).at(expr.position)
        })
    }

    /// Binds a form whose arguments have fixed types.
    pub(super) fn xml_function(
        &mut self,
        kind: FormKind,
        args: &[ast::Expr],
        clauses: &FormClauses,
    ) -> Result<Typed, SqlError> {
        let xml = &DataType::compound(oid::XML);
        let text = &DataType::Text;
        let truth = &DataType::Bool;
        // The types are those of the first argument, of the others, and of the result.
        let (what, function, types) = match kind {
            FormKind::IsDocument => ("IS DOCUMENT", FormFunction::IsDocument, [xml, xml, truth]),
            FormKind::XmlConcat => ("XMLCONCAT", FormFunction::XmlConcat, [xml, xml, xml]),
            FormKind::XmlParse => ("XMLPARSE", FormFunction::XmlParse, [truth, text, xml]),
            FormKind::XmlPi => ("XMLPI", FormFunction::XmlPi, [text, text, xml]),
            FormKind::XmlRoot => ("XMLROOT", FormFunction::XmlRoot, [xml, text, xml]),
            _ => ("XMLSERIALIZE", FormFunction::XmlSerialize, [truth, xml, text]),
        };
        let bind = |(at, arg)| self.xml_argument(arg, types[usize::from(0 < at)], what);
        let bound = args.iter().enumerate().map(bind).collect::<Result<_, _>>()?;
        let value = Typed::new(function.call(bound, types[2]), types[2].clone(), args[0].position);
        let ty = self.returned_type(clauses, types[2].clone())?;
        self.coerce(value, &ty)
    }

    /// Binds XMLELEMENT or XMLFOREST.
    pub(super) fn xml_elements(
        &mut self,
        kind: FormKind,
        args: &[ast::Expr],
    ) -> Result<Typed, SqlError> {
        let mut bound = Vec::new();
        let mut names = BTreeSet::new();
        let mut varies = false;

        // XMLELEMENT has a name, attributes and content. XMLFOREST has only named elements.
        let (function, what, named, content) =
            match (&args[0].kind, args.get(1).map(|argument| &argument.kind)) {
                (ExprKind::Literal(Literal::String(name)), Some(ExprKind::Row(attributes)))
                    if kind == FormKind::XmlElement =>
                {
                    let count = Expr::constant(Datum::Int8(attributes.len() as i64));
                    bound.extend([word(&escaped_name(name, false)), count]);
                    (FormFunction::XmlElement, "attribute", &attributes[..], &args[2..])
                }
                _ => (FormFunction::XmlForest, "element", args, &args[..0]),
            };
        let mut bind = |expr: &ast::Expr| {
            let value = self.any_value(expr)?;
            varies |= is_stable(&value.ty, &DataType::Text);
            Ok::<_, SqlError>(value.expr)
        };

        // Pass a name and a value for each attribute or element, and then the content.
        for item in named {
            let wrong = |message: String| Err(syntax(message, item.position));
            let (name, value) = match &item.kind {
                ExprKind::Named { name, value } => (escaped_name(&name.text, false), &**value),
                ExprKind::Column(_) => (escaped_name(&ast::column_name(item), true), item),
                _ => return wrong(format!("unnamed XML {what} value must be a column reference")),
            };
            if kind == FormKind::XmlElement && !names.insert(name.clone()) {
                return wrong(format!("XML attribute name \"{name}\" appears more than once"));
            }
            bound.extend([word(&name), bind(value)?]);
        }
        for item in content {
            bound.push(bind(item)?);
        }
        let xml = DataType::compound(oid::XML);
        Ok(Typed::new(function.call_as(varies, bound, &xml), xml, 0))
    }
}
