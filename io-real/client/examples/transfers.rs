//! Books transfers until its input ends, and then checks that each was applied once. Restart or kill nodes meanwhile.
//!
//! ```sh
//! PGPASSWORD=… cargo run -p shardforge-client --example transfers -- 127.0.0.1:8432 [ca.crt]
//! ```

use std::cell::RefCell;
use std::error::Error;
use std::{env, fs, io, thread};

use futures_util::future::try_join_all;
use shardforge_client::{ClientConfig, ClientError, ConnectionManager};

/// Writes both sides of a transfer, with one statement or in a transaction.
async fn transfer(manager: &ConnectionManager, id: i64) -> Result<(), ClientError> {
    if id % 2 == 0 {
        return manager
            .execute("INSERT INTO example_ledger VALUES ($1, -5), ($1, 5)", &[id.into()])
            .await
            .map(drop);
    }
    manager
        .transaction(|mut transaction| async move {
            for amount in [-5, 5] {
                transaction
                    .execute(
                        "INSERT INTO example_ledger VALUES ($1, $2)",
                        &[id.into(), amount.into()],
                    )
                    .await?;
            }
            Ok(())
        })
        .await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut config = ClientConfig::new(
        env::args().nth(1),
        "postgres",
        &env::var("PGPASSWORD").unwrap_or_default(),
    );
    if let Some(file) = env::args().nth(2) {
        config = config.with_authority(&fs::read(file)?)?;
    }
    let manager = ConnectionManager::connect(config).await?;
    manager.execute("CREATE TABLE example_ledger (id bigint, amount int)", &[]).await?;
    println!("running; press Enter to stop");
    let input = thread::spawn(|| io::stdin().lines().next());
    let ids = RefCell::new(0..);
    let unknown = RefCell::new(Vec::new());
    try_join_all((0..4).map(async |_| {
        while !input.is_finished() {
            let id = ids.borrow_mut().next().unwrap_or_default();
            match transfer(&manager, id).await {
                Err(ClientError::OutcomeUnknown(_)) => unknown.borrow_mut().push(id.to_string()),
                other => other?,
            }
        }
        Ok::<_, ClientError>(())
    }))
    .await?;
    let count = ids.into_inner().start;
    let unknown = unknown.into_inner();
    let audit = "SELECT g FROM generate_series(0, $1::bigint - 1) g LEFT JOIN example_ledger ON id = g GROUP BY g \
                 HAVING count(id) <> 2 AND NOT (count(id) = 0 AND g = ANY ($2::bigint[]))";
    let wrong = manager
        .query(audit, &[count.into(), format!("{{{}}}", unknown.join(",")).as_str().into()])
        .await?
        .rows;
    manager.execute("DROP TABLE example_ledger", &[]).await?;
    println!(
        "{count} transfers, {} with an unknown outcome, {} lost or repeated",
        unknown.len(),
        wrong.len()
    );
    Ok(())
}
