//! Encodes a snapshot as a stream of bytes in chunks, for the transfer to a follower and for staging there.
//!
//! # Format
//!
//! The stream is a sequence of pairs: family (1 byte), length of the key, length of the value (4 bytes each,
//! big-endian), key, value. A chunk contains a piece of the stream: CRC-32C of the rest (4 bytes, big-endian),
//! a version byte, the piece. A pair may continue in the next chunks.
//!
//! # Invariants
//!
//! * A chunk has at most [`limit::SNAPSHOT_CHUNK_BYTES`], however large a value is.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::port::{Family, SnapshotPairs, WriteBatch};
use crate::knob;
use shardforge_base::codec::{CodecError, split_version};
use shardforge_base::{format, limit};

/// Size of checksum and version.
const HEADER_BYTES: usize = 5;
/// Size of the family and the two lengths.
const PAIR_HEADER_BYTES: usize = 9;
/// Maximum size of a pair. Its data comes from one log entry, which may use a shorter encoding.
const PAIR_BYTES_MAX: usize = 2 * limit::ENTRY_BYTES_MAX;

/// Encodes pairs as chunks.
#[derive(Debug, Default)]
pub struct ChunkWriter {
    stream: BytesMut,
}

impl ChunkWriter {
    /// Adds pairs to the end of the stream.
    ///
    /// # Panics
    ///
    /// If a pair exceeds the maximum size.
    pub fn push(&mut self, pairs: &SnapshotPairs) {
        for (family, key, value) in pairs {
            assert!(key.len() + value.len() <= PAIR_BYTES_MAX, "a pair exceeds its maximum size");
            self.stream.reserve(PAIR_HEADER_BYTES + key.len() + value.len());
            self.stream.put_u8(*family as u8);
            self.stream.put_u32(key.len() as u32);
            self.stream.put_u32(value.len() as u32);
            self.stream.put_slice(key);
            self.stream.put_slice(value);
        }
    }

    /// Takes a chunk of so many bytes from the start of the stream; `None` if the stream is shorter.
    pub fn full_chunk(&mut self, bytes: usize) -> Option<Bytes> {
        let piece = bytes - HEADER_BYTES;
        (piece <= self.stream.len()).then(|| chunk(&self.stream.split_to(piece)))
    }

    /// Takes the rest of the stream, which is shorter than a full chunk; `None` if it is empty.
    pub fn last_chunk(&mut self) -> Option<Bytes> {
        let piece = self.stream.split();
        (!piece.is_empty()).then(|| chunk(&piece))
    }
}

fn chunk(piece: &[u8]) -> Bytes {
    let mut chunk = BytesMut::with_capacity(HEADER_BYTES + piece.len());
    chunk.put_u32(0);
    chunk.put_u8(format::SNAPSHOT_CHUNK.version);
    chunk.put_slice(piece);
    let crc = crc32c::crc32c(&chunk[4..]);
    chunk[..4].copy_from_slice(&crc.to_be_bytes());
    chunk.freeze()
}

/// Decodes chunks into pairs, in the order in which they were written.
#[derive(Debug, Default)]
pub struct ChunkReader {
    /// The beginning of a pair that continues in the next chunk.
    rest: BytesMut,
}

impl ChunkReader {
    /// Takes the next chunk and returns the pairs that end in it.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the chunk is damaged or has another version.
    pub fn push(&mut self, chunk: &[u8]) -> Result<SnapshotPairs, CodecError> {
        self.rest.extend_from_slice(piece_of(chunk)?);
        let mut pairs = SnapshotPairs::new();
        while let Some(header) = self.rest.get(..PAIR_HEADER_BYTES) {
            let family = Family::ALL.get(usize::from(header[0]));
            let family = *family.ok_or(CodecError::Malformed("pair of an unknown family"))?;
            let mut lengths = &header[1..];
            let key = lengths.get_u32() as usize;
            let value = lengths.get_u32() as usize;
            if PAIR_BYTES_MAX < key.saturating_add(value) {
                return Err(CodecError::Malformed("pair exceeds its maximum size"));
            }
            if self.rest.len() < PAIR_HEADER_BYTES + key + value {
                break;
            }
            self.rest.advance(PAIR_HEADER_BYTES);
            let key = self.rest.split_to(key).freeze();
            pairs.push((family, key, self.rest.split_to(value).freeze()));
        }
        Ok(pairs)
    }

    /// Whether the last chunk ended at the end of a pair.
    pub fn is_between_pairs(&self) -> bool {
        self.rest.is_empty()
    }
}

/// Decodes the chunks of a snapshot into batches for the store that it replaces. All pairs of `Meta` are in the
/// last batch, so that a store with a part of a snapshot has no applied position.
#[derive(Debug, Default)]
pub struct ChunkInstaller {
    chunks: ChunkReader,
    meta: WriteBatch,
}

impl ChunkInstaller {
    /// Decodes the next chunk and returns the batch to write.
    ///
    /// # Errors
    ///
    /// Those of [`ChunkReader::push`].
    pub fn batch(&mut self, chunk: &[u8]) -> Result<WriteBatch, CodecError> {
        let mut batch = WriteBatch::default();
        for (family, key, value) in self.chunks.push(chunk)? {
            let to = if family == Family::Meta { &mut self.meta } else { &mut batch };
            to.put(family, key, value);
        }
        Ok(batch)
    }

    /// Returns the last batch, after all chunks.
    ///
    /// # Errors
    ///
    /// [`CodecError`] if the last pair is incomplete.
    pub fn last_batch(self) -> Result<WriteBatch, CodecError> {
        match self.chunks.is_between_pairs() {
            true => Ok(self.meta),
            false => Err(CodecError::Malformed("snapshot ends within a pair")),
        }
    }
}

/// Checks a chunk and returns the piece of the stream that it contains.
fn piece_of(chunk: &[u8]) -> Result<&[u8], CodecError> {
    let (crc, rest) = chunk.split_at_checked(4).ok_or(CodecError::Malformed("chunk too short"))?;
    if crc32c::crc32c(rest).to_be_bytes() != crc {
        return Err(CodecError::Malformed("checksum of a chunk does not match"));
    }
    split_version(format::SNAPSHOT_CHUNK, rest).map(|(_, piece)| piece)
}

/// Encodes these pairs as the chunks of a whole snapshot.
pub fn chunks_of(pairs: &SnapshotPairs) -> Vec<Bytes> {
    let mut writer = ChunkWriter::default();
    writer.push(pairs);
    let mut chunks: Vec<Bytes> =
        std::iter::from_fn(|| writer.full_chunk(knob::snapshot_chunk_bytes())).collect();
    chunks.extend(writer.last_chunk());
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(chunks: &[Bytes]) -> SnapshotPairs {
        let mut reader = ChunkReader::default();
        let pairs = chunks.iter().flat_map(|chunk| reader.push(chunk).expect("it is ours"));
        let pairs = pairs.collect();
        assert!(reader.is_between_pairs());
        pairs
    }

    #[test]
    fn a_chunk_with_a_wrong_bit_is_refused() {
        let pairs =
            vec![(Family::Data, "k".into(), "v".into()), (Family::Meta, "a".into(), "".into())];
        let chunks = chunks_of(&pairs);
        assert_eq!(chunks.len(), 1);
        assert_eq!(read(&chunks), pairs);
        for bit in 0..chunks[0].len() * 8 {
            let mut wrong = chunks[0].to_vec();
            wrong[bit / 8] ^= 1 << (bit % 8);
            assert!(ChunkReader::default().push(&wrong).is_err(), "bit {bit}");
        }
        assert!(ChunkReader::default().push(&chunks[0][..3]).is_err());
    }

    /// The first chunk ends `before` bytes after the start of the large pair: within its lengths, then
    /// within its key.
    #[test]
    fn the_largest_row_travels_in_chunks_within_their_bound() {
        for before in 0..12 {
            let large = vec![7; limit::ROW_BYTES_MAX + 64];
            let room = limit::SNAPSHOT_CHUNK_BYTES - HEADER_BYTES - PAIR_HEADER_BYTES - 1;
            let small = vec![1; room - before];
            let pairs = vec![
                (Family::Data, "a".into(), small.into()),
                (Family::Data, vec![9; limit::KEY_BYTES_MAX + 64].into(), large.into()),
                (Family::Meta, "z".into(), Bytes::new()),
            ];
            let chunks = chunks_of(&pairs);
            assert!(8 < chunks.len());
            assert!(chunks.iter().all(|chunk| chunk.len() <= limit::SNAPSHOT_CHUNK_BYTES));
            assert_eq!(read(&chunks), pairs);
        }
    }

    #[test]
    fn a_pair_without_its_end_is_noticed() {
        let large = vec![7; 2 * limit::SNAPSHOT_CHUNK_BYTES];
        let chunks = chunks_of(&vec![(Family::Data, "k".into(), large.into())]);
        let mut reader = ChunkReader::default();
        assert_eq!(reader.push(&chunks[0]), Ok(SnapshotPairs::new()));
        assert!(!reader.is_between_pairs());
    }

    #[test]
    fn lengths_over_the_bound_are_refused_before_their_bytes_come() {
        let mut piece = vec![0];
        piece.extend(u32::MAX.to_be_bytes());
        piece.extend([0; 4]);
        assert!(ChunkReader::default().push(&chunk(&piece)).is_err());
        piece[0] = 4;
        assert!(ChunkReader::default().push(&chunk(&piece)).is_err(), "there are four families");
    }
}
