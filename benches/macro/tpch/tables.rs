//! The eight tables of TPC-H: their definitions, indexes and data files.

use std::fmt::{Display, Write as _};
use std::fs::{self, File};
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};

use tpchgen::generators::{
    CustomerGenerator, LineItemGenerator, NationGenerator, OrderGenerator, PartGenerator,
    PartSuppGenerator, RegionGenerator, SupplierGenerator,
};

/// A table and the generator of its rows.
#[derive(Debug)]
pub struct Table {
    /// The name in SQL.
    pub name: &'static str,
    columns: &'static [&'static str],
    key: &'static str,
    write: fn(f64, &Path) -> io::Result<()>,
}

/// All tables, in the order of loading.
pub const TABLES: [Table; 8] = [
    Table {
        name: "region",
        columns: &["r_regionkey integer", "r_name char(25)", "r_comment varchar(152)"],
        key: "r_regionkey",
        write: |scale, path| write_rows(RegionGenerator::new(scale, 1, 1).iter(), path),
    },
    Table {
        name: "nation",
        columns: &[
            "n_nationkey integer",
            "n_name char(25)",
            "n_regionkey integer",
            "n_comment varchar(152)",
        ],
        key: "n_nationkey",
        write: |scale, path| write_rows(NationGenerator::new(scale, 1, 1).iter(), path),
    },
    Table {
        name: "supplier",
        columns: &[
            "s_suppkey integer",
            "s_name char(25)",
            "s_address varchar(40)",
            "s_nationkey integer",
            "s_phone char(15)",
            "s_acctbal numeric(15,2)",
            "s_comment varchar(101)",
        ],
        key: "s_suppkey",
        write: |scale, path| write_rows(SupplierGenerator::new(scale, 1, 1).iter(), path),
    },
    Table {
        name: "customer",
        columns: &[
            "c_custkey integer",
            "c_name varchar(25)",
            "c_address varchar(40)",
            "c_nationkey integer",
            "c_phone char(15)",
            "c_acctbal numeric(15,2)",
            "c_mktsegment char(10)",
            "c_comment varchar(117)",
        ],
        key: "c_custkey",
        write: |scale, path| write_rows(CustomerGenerator::new(scale, 1, 1).iter(), path),
    },
    Table {
        name: "part",
        columns: &[
            "p_partkey integer",
            "p_name varchar(55)",
            "p_mfgr char(25)",
            "p_brand char(10)",
            "p_type varchar(25)",
            "p_size integer",
            "p_container char(10)",
            "p_retailprice numeric(15,2)",
            "p_comment varchar(23)",
        ],
        key: "p_partkey",
        write: |scale, path| write_rows(PartGenerator::new(scale, 1, 1).iter(), path),
    },
    Table {
        name: "partsupp",
        columns: &[
            "ps_partkey integer",
            "ps_suppkey integer",
            "ps_availqty integer",
            "ps_supplycost numeric(15,2)",
            "ps_comment varchar(199)",
        ],
        key: "ps_partkey, ps_suppkey",
        write: |scale, path| write_rows(PartSuppGenerator::new(scale, 1, 1).iter(), path),
    },
    Table {
        name: "orders",
        columns: &[
            "o_orderkey bigint",
            "o_custkey integer",
            "o_orderstatus char(1)",
            "o_totalprice numeric(15,2)",
            "o_orderdate date",
            "o_orderpriority char(15)",
            "o_clerk char(15)",
            "o_shippriority integer",
            "o_comment varchar(79)",
        ],
        key: "o_orderkey",
        write: |scale, path| write_rows(OrderGenerator::new(scale, 1, 1).iter(), path),
    },
    Table {
        name: "lineitem",
        columns: &[
            "l_orderkey bigint",
            "l_partkey integer",
            "l_suppkey integer",
            "l_linenumber integer",
            "l_quantity numeric(15,2)",
            "l_extendedprice numeric(15,2)",
            "l_discount numeric(15,2)",
            "l_tax numeric(15,2)",
            "l_returnflag char(1)",
            "l_linestatus char(1)",
            "l_shipdate date",
            "l_commitdate date",
            "l_receiptdate date",
            "l_shipinstruct char(25)",
            "l_shipmode char(10)",
            "l_comment varchar(44)",
        ],
        key: "l_orderkey, l_linenumber",
        write: |scale, path| write_rows(LineItemGenerator::new(scale, 1, 1).iter(), path),
    },
];

/// Indexes on foreign keys. Without them, some correlated subqueries take quadratic time in PostgreSQL.
pub const INDEXES: [&str; 3] = [
    "create index lineitem_part_supp on lineitem (l_partkey, l_suppkey)",
    "create index orders_cust on orders (o_custkey)",
    "create index partsupp_supp on partsupp (ps_suppkey)",
];

impl Table {
    /// Returns the CREATE TABLE statement.
    pub fn definition(&self) -> String {
        let columns = self.columns.join(" not null, ");
        format!("create table {} ({columns} not null, primary key ({}))", self.name, self.key)
    }

    /// Returns the path of the data file in a directory from [`generate`].
    pub fn file(&self, directory: &Path) -> PathBuf {
        directory.join(format!("{}.tbl", self.name))
    }
}

/// Writes the data files that are missing in `cache`. Returns the directory with the files of this scale.
///
/// # Errors
///
/// A file could not be written.
pub fn generate(cache: &Path, scale: f64) -> io::Result<PathBuf> {
    let directory = cache.join(scale.to_string());
    fs::create_dir_all(&directory)?;
    for table in &TABLES {
        let path = table.file(&directory);
        if !path.exists() {
            // An interrupted run must not leave an incomplete file under the final name.
            let partial = path.with_extension("partial");
            (table.write)(scale, &partial)?;
            fs::rename(partial, path)?;
        }
    }
    Ok(directory)
}

fn write_rows(rows: impl Iterator<Item = impl Display>, path: &Path) -> io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    let mut line = String::new();
    for row in rows {
        line.clear();
        write!(line, "{row}").map_err(io::Error::other)?;
        // COPY refuses a delimiter after the last column.
        writeln!(file, "{}", line.strip_suffix('|').unwrap_or(&line))?;
    }
    file.flush()
}
