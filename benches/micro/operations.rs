//! Operations that are measured both by time and by instructions.

use crate::server::Server;

/// Runs one operation. The argument is the number of the run.
pub(crate) type Operation = Box<dyn FnMut(&mut Server, u32)>;

/// The rows of the tables `t` and `accounts`.
pub(crate) const ROWS: u32 = 1_000;

/// Creates the table `t(id, v)`.
pub(crate) fn fill(server: &mut Server) {
    server.query("CREATE TABLE t (id int PRIMARY KEY, v int)");
    server.query(&format!("INSERT INTO t SELECT i, 0 FROM generate_series(0, {ROWS} - 1) i"));
}

/// Prepares a SELECT of one row.
pub(crate) fn select(server: &mut Server) -> Operation {
    fill(server);
    server.prepare("s", "SELECT v FROM t WHERE id = $1");
    Box::new(|server, run| _ = server.execute("s", &[run.wrapping_mul(7) % ROWS]))
}

const TPCB: [(&str, &str); 7] = [
    ("begin", "BEGIN"),
    ("a", "UPDATE accounts SET balance = balance + $1 WHERE id = $2"),
    ("s", "SELECT balance FROM accounts WHERE id = $1"),
    ("t", "UPDATE tellers SET balance = balance + $1 WHERE id = $2"),
    ("b", "UPDATE branches SET balance = balance + $1 WHERE id = $2"),
    ("h", "INSERT INTO history VALUES ($1, $2, $3, $4, CURRENT_TIMESTAMP)"),
    ("end", "END"),
];

/// Prepares the seven statements of a TPC-B transaction.
pub(crate) fn tpcb(server: &mut Server) -> Operation {
    for (table, rows) in [("accounts", ROWS), ("tellers", ROWS / 10), ("branches", ROWS / 100)] {
        server.query(&format!("CREATE TABLE {table} (id int PRIMARY KEY, balance int)"));
        let rows = format!("SELECT i, 0 FROM generate_series(0, {rows} - 1) i");
        server.query(&format!("INSERT INTO {table} {rows}"));
    }
    server.query("CREATE TABLE history (t int, b int, a int, delta int, at timestamp)");
    TPCB.iter().for_each(|(name, sql)| server.prepare(name, sql));
    Box::new(|server, run| {
        let account = run.wrapping_mul(7) % ROWS;
        let teller = account / 10;
        let branch = account / 100;
        server.execute("begin", &[]);
        server.execute("a", &[5, account]);
        server.execute("s", &[account]);
        server.execute("t", &[5, teller]);
        server.execute("b", &[5, branch]);
        server.execute("h", &[teller, branch, account, 5]);
        server.execute("end", &[]);
    })
}
