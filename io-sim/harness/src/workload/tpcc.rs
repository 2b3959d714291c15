//! TPC-C with two small warehouses. The tables and the twelve consistency conditions are those of `benches/macro/tpcc`.

use super::scripted::once;
use shardforge_core::base::rng::Rng;

const ROWS: &str = "
    INSERT INTO warehouse SELECT w, 0.1, 0 FROM generate_series(1, 2) w;
    INSERT INTO district SELECT w_id, d, 0.05, 0, 2 FROM warehouse, generate_series(1, 2) d;
    INSERT INTO customer SELECT d_w_id, d_id, c, 'first', 'last', 0.1, 0, 0, 0, 0 FROM district, generate_series(1, 3) c;
    INSERT INTO history SELECT c_id, c_d_id, c_w_id, now(), 0 FROM customer;
    INSERT INTO orders SELECT d_w_id, d_id, 1, 1, now(), NULL, 1 FROM district;
    INSERT INTO new_order SELECT d_w_id, d_id, 1 FROM district;
    INSERT INTO order_line SELECT d_w_id, d_id, 1, 1, 1, NULL, 5, 25 FROM district;
    INSERT INTO item SELECT i, 'item', i FROM generate_series(1, 8) i;
    INSERT INTO stock SELECT w_id, i_id, 50, 0, 0 FROM warehouse, item;
    CREATE UNIQUE INDEX ON orders (o_w_id, o_d_id, o_c_id, o_id);";

/// Returns the statements that create and fill the tables.
pub fn schema() -> Vec<String> {
    let tables = include_str!("../../../../benches/macro/tpcc/schema.sql")
        .split("insert into")
        .next()
        .unwrap_or_default();
    once("warehouse", &format!("{tables}{ROWS}"))
}

/// Returns the consistency conditions as queries that must return no rows. No order is delivered at the start.
pub fn audits() -> Vec<String> {
    let all = include_str!("../../../../benches/macro/tpcc/consistency.sql")
        .trim_end()
        .split_terminator(';');
    all.map(|query| {
        format!(
            "SELECT * FROM ({}) c (number, violations) WHERE violations <> 0",
            query.replace("2100 +", "")
        )
    })
    .collect()
}

/// Draws a new order, a payment, a delivery, the status of an order, a stock level, or a consistency condition.
pub fn transaction(rng: &mut Rng) -> Vec<String> {
    let [w, d, c, n] = [2, 2, 3, 4].map(|count| 1 + rng.below(count));
    let district = format!("d_w_id = {w} AND d_id = {d}");
    let customer = format!("c_w_id = {w} AND c_d_id = {d} AND c_id =");
    let order = format!("o_w_id = {w} AND o_d_id = {d} AND o_id = :o");
    let lines = format!("ol_w_id = {w} AND ol_d_id = {d} AND ol_o_id = :o");
    match rng.below(12) {
        0..3 => vec![
            format!(
                "UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE {district} RETURNING d_next_o_id - 1 \\gset"
            ),
            format!("INSERT INTO orders VALUES ({w}, {d}, :o, {c}, now(), NULL, 2)"),
            format!("INSERT INTO new_order VALUES ({w}, {d}, :o)"),
            format!(
                "UPDATE stock SET s_quantity = 10 + (s_quantity + 76) % 91, s_ytd = s_ytd + 5 WHERE s_w_id = {w} AND s_i_id IN ({n}, {n} + 4)"
            ),
            format!(
                "INSERT INTO order_line SELECT {w}, {d}, :o, i_id, i_id, NULL, 5, 5 * i_price FROM item WHERE i_id IN ({n}, {n} + 4)"
            ),
        ],
        3..6 => vec![
            format!("UPDATE warehouse SET w_ytd = w_ytd + {n} WHERE w_id = {w}"),
            format!("UPDATE district SET d_ytd = d_ytd + {n} WHERE {district}"),
            format!(
                "UPDATE customer SET c_balance = c_balance - {n}, c_ytd_payment = c_ytd_payment + {n} WHERE {customer} {c}"
            ),
            format!("INSERT INTO history VALUES ({c}, {d}, {w}, now(), {n})"),
        ],
        6..8 => vec![
            format!(
                "SELECT no_o_id FROM new_order WHERE no_w_id = {w} AND no_d_id = {d} ORDER BY no_o_id LIMIT 1 FOR UPDATE \\gset"
            ),
            format!("DELETE FROM new_order WHERE no_w_id = {w} AND no_d_id = {d} AND no_o_id = :o"),
            format!("UPDATE orders SET o_carrier_id = {n} WHERE {order}"),
            format!("UPDATE order_line SET ol_delivery_d = now() WHERE {lines}"),
            format!(
                "UPDATE customer SET c_delivery_cnt = c_delivery_cnt + 1, c_balance = c_balance + (SELECT sum(ol_amount) FROM order_line WHERE {lines}) \
                 WHERE {customer} (SELECT o_c_id FROM orders WHERE {order})"
            ),
        ],
        8 => vec![
            format!(
                "SELECT o_id FROM orders WHERE o_w_id = {w} AND o_d_id = {d} AND o_c_id = {c} ORDER BY o_id DESC LIMIT 1 \\gset"
            ),
            format!("SELECT 'no lines' FROM order_line WHERE {lines} HAVING count(*) = 0"),
        ],
        9 => vec![
            format!("SELECT d_next_o_id - 1 FROM district WHERE {district} \\gset"),
            format!(
                "SELECT 'no stock' FROM order_line, stock WHERE {lines} AND s_w_id = {w} AND s_i_id = ol_i_id HAVING count(DISTINCT s_i_id) = 0"
            ),
        ],
        _ => vec![audits().swap_remove(rng.below(12) as usize)],
    }
}
