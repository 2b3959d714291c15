//! Measures how long `select 1` takes while another session runs a long statement, and how long after its
//! `statement_timeout` a statement ends.
//!
//! ```text
//! beside --target pg=127.0.0.1:15431 --target sf=127.0.0.1:5432 --secs 5
//! ```

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use shardforge_benches::beside::heavy::{self, Heavy};
use shardforge_benches::beside::probe::{connect, probe};
use shardforge_benches::compare::target::Target;
use tokio_postgres::{Client, NoTls};

#[derive(Parser)]
#[command(
    about = "Measures `select 1` beside a long statement, and the effect of statement_timeout"
)]
struct Arguments {
    /// `name=host:port[,user=U][,db=D][,password=P]`.
    #[arg(long = "target", required = true)]
    targets: Vec<Target>,
    /// Names of the statements to run. All by default.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Duration of each measurement, in seconds.
    #[arg(long, default_value_t = 5)]
    secs: u64,
    /// Time between two probes, in milliseconds.
    #[arg(long, default_value_t = 10)]
    every_ms: u64,
    /// The `statement_timeout` to test, in milliseconds.
    #[arg(long, default_value_t = 300)]
    timeout_ms: u64,
    /// Uses the existing tables.
    #[arg(long)]
    skip_init: bool,
}

/// Repeats a statement until it is cancelled or `stop` is set.
async fn keep_busy(client: Client, sql: &'static str, stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Relaxed) && client.batch_execute(sql).await.is_ok() {}
}

/// Returns the milliseconds until a statement with a timeout has ended, and whether it was cancelled.
async fn time_out(
    target: &Target,
    heavy: &Heavy,
    timeout_ms: u64,
) -> Result<(f64, bool), tokio_postgres::Error> {
    let client = connect(target).await?;
    client.batch_execute(&format!("set statement_timeout = {timeout_ms}")).await?;
    let began = Instant::now();
    let cut = client.batch_execute(heavy.sql).await.is_err();
    Ok((began.elapsed().as_secs_f64() * 1e3, cut))
}

async fn measure(
    arguments: &Arguments,
    target: &Target,
    heavy: &Heavy,
) -> Result<(), tokio_postgres::Error> {
    let light = connect(target).await?;
    let busy = connect(target).await?;
    let cancel = busy.cancel_token();
    let stop = Arc::new(AtomicBool::new(false));
    let work = tokio::spawn(keep_busy(busy, heavy.sql, Arc::clone(&stop)));
    tokio::time::sleep(Duration::from_millis(100)).await;
    let every = Duration::from_millis(arguments.every_ms);
    let time = Duration::from_secs(arguments.secs);
    let times = probe(&light, every, time).await?;
    let asked = Instant::now();
    stop.store(true, Ordering::Relaxed);
    cancel.cancel_query(NoTls).await?;
    // An error is expected if the statement was cancelled.
    let _ = work.await;
    let cancelled_ms = asked.elapsed().as_secs_f64() * 1e3;
    let (timed_out_ms, cut) = time_out(target, heavy, arguments.timeout_ms).await?;
    println!(
        "{:8} {:8} {:6} {:8.2} {:8.2} {:8.2} {:10.1} {:10.1}{}",
        heavy.name,
        target.name,
        times.len(),
        times.permille_ms(500),
        times.permille_ms(990),
        times.permille_ms(1_000),
        cancelled_ms,
        timed_out_ms,
        if cut { "" } else { " (ended by itself)" },
    );
    Ok(())
}

async fn run(arguments: &Arguments) -> Result<(), tokio_postgres::Error> {
    if !arguments.skip_init {
        for target in &arguments.targets {
            heavy::prepare(&connect(target).await?).await?;
        }
    }
    println!(
        "milliseconds of `select 1`, of a cancel, and of a timeout at {}",
        arguments.timeout_ms
    );
    println!(
        "{:8} {:8} {:>6} {:>8} {:>8} {:>8} {:>10} {:>10}",
        "beside", "target", "probes", "p50", "p99", "max", "cancel", "timeout"
    );
    let wanted = |heavy: &&Heavy| {
        arguments.only.is_empty() || arguments.only.iter().any(|name| name == heavy.name)
    };
    for heavy in heavy::ALL.iter().filter(wanted) {
        for target in &arguments.targets {
            measure(arguments, target, heavy).await?;
        }
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run(&Arguments::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}: {:?}", error.as_db_error());
            ExitCode::FAILURE
        }
    }
}
