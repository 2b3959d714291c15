//! The sample shop, and a load that places orders in it.
//!
//! Each running node has one client. The load keeps the ids of all acknowledged orders, and looks them up on request.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Config, NoTls};

use super::cluster::WAIT_MAX;
use shardforge_io_real::security::Fallible;

/// Orders per second at the start.
pub(super) const RATE_DEFAULT: u32 = 20;
/// The highest rate that can be requested, in orders per second.
pub(super) const RATE_MAX: u32 = 1_000;
/// The load ends after so many acknowledged orders, because it keeps their ids.
pub(super) const ORDERS_MAX: usize = 1_000_000;
/// Time limit for a login or an order.
const ORDER_TIMEOUT: Duration = Duration::from_secs(10);
const IDLE_TIME: Duration = Duration::from_millis(100);

const SHOP: &str = include_str!("shop.sql");
/// The numbers of rows in `shop.sql`.
const CUSTOMERS: u8 = 100;
const PRODUCTS: u8 = 40;
const ORDER: &str = "WITH product AS (UPDATE products SET sold = sold + $3 WHERE id = $2 RETURNING id, price) \
    INSERT INTO orders (customer_id, product_id, quantity, total) SELECT $1, id, $3, price * $3 FROM product RETURNING id";

/// The settings of the load, and the outcomes of its orders.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Orders per second of all clients together.
    pub(super) rate: u32,
    /// The SQL addresses of the running nodes.
    pub(super) targets: Vec<SocketAddr>,
    pub(super) acknowledged: Vec<i64>,
    /// Orders that got an error, and so had no effect.
    pub(super) refused: u64,
    /// Orders that may or may not be stored.
    pub(super) unknown: u64,
}

#[derive(Clone)]
pub(super) struct Load {
    tally: Arc<Mutex<Tally>>,
    password: String,
    runtime: Handle,
}

impl Load {
    /// Creates the tables of the shop through one node. The load has no clients yet.
    pub(super) fn create(runtime: Handle, password: String, node: SocketAddr) -> Fallible<Self> {
        let load = Self { tally: Arc::default(), password, runtime };
        let create = async { load.connect(node).await?.batch_execute(SHOP).await.ok() };
        let created = load.runtime.block_on(async { timeout(WAIT_MAX, create).await });
        created.ok().flatten().ok_or("cannot create the sample tables: check the free space and the load of this machine, and try again")?;
        Ok(load)
    }

    pub(super) fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the client of a node. It places orders while the node is among the targets.
    pub(super) fn add_client(&self, node: SocketAddr) {
        self.runtime.spawn(self.clone().place_orders(node));
    }

    /// Returns the number of acknowledged orders, and how many of them the table lacks. `None` if it cannot be read.
    pub(super) fn verify(&self, node: SocketAddr) -> Option<(usize, usize)> {
        // The ids are copied first, so each of them was acknowledged before the query begins.
        let acknowledged = self.tally().acknowledged.clone();
        let read = async {
            self.connect(node).await?.query_typed("SELECT id FROM orders", &[]).await.ok()
        };
        let rows = self.runtime.block_on(async { timeout(WAIT_MAX, read).await }).ok()??;
        let stored: BTreeSet<i64> = rows.iter().filter_map(|row| row.try_get(0).ok()).collect();
        Some((acknowledged.len(), acknowledged.iter().filter(|id| !stored.contains(id)).count()))
    }

    /// Returns whether a node accepts a login.
    pub(super) fn logs_in(&self, node: SocketAddr) -> bool {
        self.runtime.block_on(self.connect(node)).is_some()
    }

    async fn connect(&self, node: SocketAddr) -> Option<Client> {
        let mut config = Config::new();
        config.hostaddr(node.ip()).port(node.port()).user("postgres").password(&self.password);
        config.dbname("postgres").application_name("demo load");
        let (client, connection) =
            timeout(ORDER_TIMEOUT, config.connect(NoTls)).await.ok()?.ok()?;
        tokio::spawn(connection);
        Some(client)
    }

    /// Returns the time between two orders at a node. `None` if it gets no orders now.
    fn interval(&self, node: SocketAddr) -> Option<Duration> {
        let tally = self.tally();
        let is_on = tally.targets.contains(&node) && tally.acknowledged.len() < ORDERS_MAX;
        Duration::from_secs(tally.targets.len() as u64).checked_div(tally.rate).filter(|_| is_on)
    }

    async fn place_orders(self, node: SocketAddr) {
        let mut session: Option<Client> = None;
        loop {
            let Some(interval) = self.interval(node) else {
                session = None;
                sleep(IDLE_TIME).await;
                continue;
            };
            let next = Instant::now() + interval;
            match session.take().filter(|client| !client.is_closed()) {
                Some(client) => session = self.order(&client).await.then_some(client),
                None => session = self.connect(node).await,
            }
            sleep_until(if session.is_some() { next } else { Instant::now() + IDLE_TIME }).await;
        }
    }

    /// Places one order and counts its outcome. Returns whether the session is still usable.
    async fn order(&self, client: &Client) -> bool {
        let mut random = [0; 3];
        shardforge_io_real::front::scram::random(&mut random);
        let [customer, product, quantity] =
            [random[0] % CUSTOMERS, random[1] % PRODUCTS, random[2] % 3].map(|n| i32::from(n) + 1);
        let values: [(&(dyn tokio_postgres::types::ToSql + Sync), Type); 3] =
            [(&customer, Type::INT4), (&product, Type::INT4), (&quantity, Type::INT4)];
        let outcome = timeout(ORDER_TIMEOUT, client.query_typed(ORDER, &values)).await;
        let mut tally = self.tally();
        match outcome {
            Ok(Ok(rows)) => match rows.first().and_then(|row| row.try_get(0).ok()) {
                Some(id) => tally.acknowledged.push(id),
                // The product was deleted in the shell.
                None => tally.refused += 1,
            },
            Ok(Err(error)) if error.code().is_some_and(is_refusal) => tally.refused += 1,
            Ok(Err(_)) | Err(_) => {
                tally.unknown += 1;
                return false;
            }
        }
        true
    }
}

/// Returns whether an error means that the statement had no effect.
fn is_refusal(code: &SqlState) -> bool {
    *code != SqlState::T_R_STATEMENT_COMPLETION_UNKNOWN && !code.code().starts_with("08")
}
