//! Reads the streams of the fuzzer's corpus, which pyarrow and Polars have written: whole, cut, and with changed bytes.

use std::fs;
use std::path::Path;

use shardforge_arrow::BatchReader;
use shardforge_core::base::error::SqlError;

/// Returns the inputs that are Arrow streams.
fn streams() -> Vec<Vec<u8>> {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus/bulk_load");
    let paths = fs::read_dir(corpus).unwrap().map(|entry| entry.unwrap().path());
    let streams =
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "arrows"));
    let streams = Vec::from_iter(streams.map(|path| fs::read(path).unwrap()));
    assert!(3 < streams.len());
    streams
}

fn rows(stream: &[u8], bytes_max: usize) -> Result<usize, SqlError> {
    let mut reader = BatchReader::new(bytes_max);
    let mut rows = 0;
    reader.push(stream);
    while let Some(batch) = reader.next_batch()? {
        rows += batch.num_rows();
    }
    reader.finish().map(|()| rows)
}

#[test]
fn only_a_whole_stream_is_accepted() {
    for stream in streams() {
        assert_eq!(rows(&stream, 1 << 16), Ok(3));
        assert_eq!(rows(&stream, 8).unwrap_err().state.as_str(), "54000");
        for cut in 0..stream.len() {
            assert_eq!(rows(&stream[..cut], 1 << 16).unwrap_err().state.as_str(), "22P04");
        }
    }
}

#[test]
fn a_changed_byte_gives_rows_or_an_error() {
    for stream in streams() {
        shardforge_arrow::fuzz::load(&stream);
        for at in 0..stream.len() {
            let mut changed = stream.clone();
            changed[at] ^= 1 << (at % 7);
            shardforge_arrow::fuzz::load(&changed);
        }
    }
}
