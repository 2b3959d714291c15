//! The access methods `hnsw` and `ivfflat` of pgvector, and their operator classes.

use shardforge_value::nearest::VectorMetric::{
    self, Cosine, Euclidean, Hamming, InnerProduct, Jaccard, Taxicab,
};
use shardforge_value::types::type_table::oid::{BIT, HALFVEC, SPARSEVEC, VECTOR};

use super::index::IndexOptions;

/// The OIDs and names of the access methods.
pub const VECTOR_METHODS: [(u32, &str); 2] = [(15_500, "hnsw"), (15_550, "ivfflat")];

/// Names, types, distances, and the OIDs of their functions. `ivfflat` has the first seven, and the first is its default.
const CLASSES: [(&str, u32, VectorMetric, u32); 14] = [
    ("vector_l2_ops", VECTOR, Euclidean, 15_410),
    ("vector_ip_ops", VECTOR, InnerProduct, 15_413),
    ("vector_cosine_ops", VECTOR, Cosine, 15_414),
    ("halfvec_l2_ops", HALFVEC, Euclidean, 15_430),
    ("halfvec_ip_ops", HALFVEC, InnerProduct, 15_433),
    ("halfvec_cosine_ops", HALFVEC, Cosine, 15_434),
    ("bit_hamming_ops", BIT, Hamming, 15_470),
    ("bit_jaccard_ops", BIT, Jaccard, 15_471),
    ("vector_l1_ops", VECTOR, Taxicab, 15_411),
    ("halfvec_l1_ops", HALFVEC, Taxicab, 15_431),
    ("sparsevec_l2_ops", SPARSEVEC, Euclidean, 15_450),
    ("sparsevec_ip_ops", SPARSEVEC, InnerProduct, 15_453),
    ("sparsevec_cosine_ops", SPARSEVEC, Cosine, 15_454),
    ("sparsevec_l1_ops", SPARSEVEC, Taxicab, 15_451),
];

/// An operator class of a vector index.
#[derive(Clone, Copy, Debug)]
pub struct VectorClass {
    /// Its OID, and that of its family.
    pub oid: u32,
    /// One of [`VECTOR_METHODS`].
    pub method: (u32, &'static str),
    /// Its name.
    pub name: &'static str,
    /// The OID of the type of its keys.
    pub ty: u32,
    /// Whether a key without a class gets it.
    pub is_default: bool,
    /// Its distance.
    pub metric: VectorMetric,
    /// The OID of the function that computes the distance.
    pub function: u32,
}

impl VectorClass {
    /// Returns the classes of both access methods.
    pub fn all() -> impl Iterator<Item = Self> {
        VECTOR_METHODS.into_iter().zip([14, 7]).flat_map(|(method, count)| {
            (1..=count).zip(CLASSES).map(move |(number, (name, ty, metric, function))| {
                let is_default = method.1 == "ivfflat" && number == 1;
                Self { oid: method.0 + number, method, name, ty, is_default, metric, function }
            })
        })
    }
}

impl IndexOptions {
    /// Whether it is a vector index. It has no stored entries (`docs/decisions/0970-vector-indexes.md`).
    #[inline]
    pub fn is_approximate(&self) -> bool {
        self.method
            .as_ref()
            .is_some_and(|name| VECTOR_METHODS.iter().any(|method| method.1 == name))
    }

    /// Returns the operator class of a vector index.
    pub fn vector_class(&self) -> Option<VectorClass> {
        let method = self.method.as_deref()?;
        let name = self.classes.first()?.as_deref();
        VectorClass::all().find(|class| {
            class.method.1 == method && name.map_or(class.is_default, |name| class.name == name)
        })
    }

    /// Returns the storage parameters `m`, `ef_construction` and `lists`.
    pub fn vector_parameters(&self) -> [usize; 3] {
        [("m", 16), ("ef_construction", 64), ("lists", 100)].map(|(name, default)| {
            let given = self.tuning.parameters.iter().find(|parameter| parameter.0 == name);
            given
                .and_then(|parameter| parameter.1.trim().parse::<f64>().ok())
                .map_or(default, |number| number.round() as usize)
        })
    }
}
