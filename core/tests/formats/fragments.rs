//! The sample of a fragment, and the refusal of other ones.

use std::sync::Arc;

use shardforge_core::base::format;
use shardforge_core::value::columnar::batch::{BatchBuilder, ColumnBatch};
use shardforge_core::value::columnar::fragment::{Fragment, Morsel, Stage};
use shardforge_core::value::columnar::join::{JoinSpec, JoinTable, ProbeOutput};
use shardforge_core::value::columnar::sort::SortColumn;
use shardforge_core::value::columnar::wire::{from_wire, to_wire};
use shardforge_core::value::datum::Datum;
use shardforge_core::value::expr::{CompareOp, Expr};
use shardforge_core::value::types::DataType;

use crate::Case;

fn fragment() -> Fragment {
    let array = Datum::array(DataType::Int4, vec![Datum::Int4(1), Datum::Null]);
    let mut rows = BatchBuilder::default();
    rows.append(&ColumnBatch::of_rows([vec![Datum::text("a"), array.clone(), Datum::Int4(7)]]));
    let spec = JoinSpec {
        keys: 1,
        widths: (1, 2),
        residual: None,
        needs_node: false,
        output: ProbeOutput::Pairs,
        remainder: None,
    };
    let stages = vec![
        Stage::Filter(Expr::compare(CompareOp::Lt, Expr::Column(0), Expr::constant(array))),
        Stage::Probe(Arc::new(JoinTable::new(spec, rows)), None),
        Stage::Top(vec![SortColumn { column: 1, descending: true, nulls_first: false }], 3),
    ];
    Fragment { stages, transaction_time: 5, ..Fragment::default() }
}

pub fn case() -> Case {
    // A decoded vector of strings has another layout, so the comparison is that of the rows.
    let decode = |bytes: &[u8]| from_wire::<Fragment>(bytes).map(|decoded| output(&decoded));
    assert!(output(&fragment()).contains("Text(\"a\")"));
    crate::values::case(format::FRAGMENT, output(&fragment()), |_| encoded(), decode)
}

fn encoded() -> Vec<u8> {
    to_wire(&fragment()).unwrap()
}

fn output(fragment: &Fragment) -> String {
    let row = |n| vec![Datum::array(DataType::Int4, vec![Datum::Int4(n)]), Datum::Int4(7)];
    let mut morsel = Morsel::new(vec![ColumnBatch::of_rows([0, 2].map(row))]);
    let batches = morsel.run_on_worker(fragment).unwrap();
    format!("{:?}", Vec::from_iter(batches.iter().flat_map(ColumnBatch::rows)))
}

#[test]
fn a_fragment_with_an_unknown_name_is_refused() {
    for name in ["Compare", "Probe", "nulls_first", "residual"].map(str::as_bytes) {
        let mut bytes = encoded();
        let at = bytes.windows(name.len()).position(|window| window == name).unwrap();
        bytes[at] = b'x';
        assert!(from_wire::<Fragment>(&bytes).is_err());
    }
}
