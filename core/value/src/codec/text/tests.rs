//! Compares text formats with PostgreSQL 15, whose results are in `cases.tsv`.

use proptest::collection::vec;
use proptest::prelude::any;

use super::*;
use crate::codec::binary::read_binary;

/// Returns the type for PostgreSQL's type name with modifiers and brackets.
pub(crate) fn named_type(text: &str) -> DataType {
    if let Some(element) = text.strip_suffix("[]") {
        return DataType::array_of(named_type(element));
    }
    let (name, modifiers) = match text.strip_suffix(')').and_then(|text| text.split_once('(')) {
        Some((name, list)) => {
            (name, list.split(',').map(|number| number.parse().unwrap()).collect())
        }
        None => (text, Vec::new()),
    };
    DataType::from_sql_name(name, &modifiers).unwrap()
}

/// Returns a result in the format of the case files.
pub(crate) fn shown(result: Result<Datum, SqlError>, ty: &DataType, zone: &Zone) -> String {
    match result {
        Ok(Datum::Null) => "ok\t\\N".to_owned(),
        Ok(datum) => {
            format!(
                "ok\t{}",
                datum.to_text(ty, &RenderOptions::new(zone)).unwrap().replace('\n', "\\n")
            )
        }
        Err(error) => format!("{}\t{}", error.state, error.message),
    }
}

/// Runs all cases of a file. Panics with a list of the lines whose result differs.
pub(crate) fn check_cases(file: &str, run: impl Fn(&[&str]) -> (usize, String)) {
    let mut wrong = String::new();
    let mut count = 0;
    for line in file.lines().filter(|line| !line.starts_with('#')) {
        let fields: Vec<&str> = line.split('\t').collect();
        let (inputs, got) = run(&fields);
        let expected = fields[inputs..].join("\t");
        count += 1;
        if got != expected {
            let _ = writeln!(wrong, "{:?}: {got:?}, not {expected:?}", &fields[..inputs]);
        }
    }
    assert!(50 < count, "only {count} cases");
    assert!(wrong.is_empty(), "{} differ:\n{wrong}", wrong.lines().count());
}

fn new_york() -> Zone {
    Zone::parse("America/New_York").unwrap()
}

#[test]
fn text_formats_agree_with_postgres() {
    let zone = new_york();
    check_cases(include_str!("cases.tsv"), |fields| {
        let ty = named_type(fields[0]);
        let result = parse_text(&ty, fields[1], &Moment::new(0, &zone));
        (2, shown(result, &ty, &zone))
    });
}

/// Every value in the cases can be converted to binary and stored in a row without a change.
#[test]
fn values_survive_binary_and_row_formats() {
    let zone = new_york();
    for line in include_str!("cases.tsv").lines().filter(|line| !line.starts_with('#')) {
        let fields: Vec<&str> = line.split('\t').collect();
        let ty = named_type(fields[0]);
        let context = Moment::new(0, &zone);
        let Ok(datum) = parse_text(&ty, fields[1], &context) else { continue };
        let mut bytes = Vec::new();
        datum.write_binary(&ty, &mut bytes);
        let back = read_binary(&ty, &bytes).unwrap();
        assert_eq!(format!("{back:?}"), format!("{datum:?}"), "{line}");
        let mut field = Vec::new();
        assert!(crate::codec::encode_field(&mut field, &ty, &datum), "{line}");
        let mut reader = shardforge_base::codec::Reader::new(&field);
        let stored = crate::codec::decode_field(&mut reader, &ty).unwrap();
        assert_eq!(format!("{stored:?}"), format!("{datum:?}"), "{line}");
    }
}

#[test]
fn binary_input_must_end_with_its_value() {
    // `int4range` and `tsvector`
    let [range, vector] = [3904, 3614].map(|oid| DataType::from_oid(oid, -1).unwrap());
    let values: [(DataType, &[u8]); 5] = [
        (range.clone(), &[1]),
        (range, &[24]),
        (vector, &[0, 0, 0, 1, b'a', 0, 0, 0]),
        (DataType::InternalChar, b"r"),
        (DataType::InternalChar, &[0]),
    ];
    for (ty, bytes) in values {
        let mut back = Vec::new();
        read_binary(&ty, bytes).unwrap().write_binary(&ty, &mut back);
        assert_eq!(back, bytes, "{ty}");
        back.push(b'x');
        assert!(read_binary(&ty, &back).is_err(), "{ty}");
    }
}

proptest::proptest! {
    #[test]
    fn binary_input_is_total(bytes in vec(any::<u8>(), 0..40)) {
        for name in ["numeric", "text[]", "numeric[]", "date", "timestamptz", "varchar(3)"] {
            let _ = read_binary(&named_type(name), &bytes);
        }
    }

    #[test]
    fn array_text_reads_back(items in vec("[a{},\" \\\\N]{0,4}", 0..5)) {
        let zone = Zone::utc();
        let array = Datum::array(DataType::Text, items.iter().map(|s| Datum::text(s)).collect());
        let ty = DataType::array_of(DataType::Text);
        let text = array.to_text(&ty, &RenderOptions::new(&zone)).unwrap();
        let back = parse_text(&ty, &text, &Moment::new(0, &zone)).unwrap();
        proptest::prop_assert_eq!(back, array);
    }
}
