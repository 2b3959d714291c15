//! The examples in `--help`, and the commands `completions` and `man`.

use std::io::{self, Write};
use std::path::Path;

use clap::{Command, CommandFactory};
use clap_complete::Shell;

use crate::Cli;
use crate::exit::{Exit, fail};

const EXIT_CODES: &str = "Exit codes:
  0   success
  1   error, such as a node that cannot be reached or a wrong password
  2   invalid command line
  3   a statement has failed (sql), or a problem was found (status, check, sim, migrate, restore)
  73  the data directory cannot be used
  74  an I/O error has stopped the node
  77  the cluster has removed the node, or refuses it
  78  invalid configuration";

/// The examples of each command, by its path. A command that has its own text after the help keeps that.
const EXAMPLES: &[(&str, &[&str])] = &[
    ("", &["start --single-node", "sql", "status", "help backup"]),
    (
        "start",
        &[
            "start --single-node",
            "start --single-node --data /var/tmp/sf --sql-addr 127.0.0.1:5433",
            "start --join db1:7432 --peer-addr db4:7432 --sql-addr db4:5432 --certs certs",
        ],
    ),
    ("demo", &["demo"]),
    (
        "sql",
        &[
            "sql",
            "sql -c 'select now()' --format json",
            "sql -d shop -f schema.sql",
            "sql --url postgresql://ann@db1:5432,db2:5432/shop --certs certs",
        ],
    ),
    ("init", &["init --data d1", "init --peer-addr db1:7432 --certs certs"]),
    ("status", &["status", "status --format json", "status --peer-addr db1:7432 --certs certs"]),
    ("node remove", &["node remove 3"]),
    ("node keep", &["node keep 3"]),
    ("cluster finalize", &["cluster finalize", "cluster finalize --without 3"]),
    ("cluster set-factor", &["cluster set-factor 5"]),
    ("cluster set-home", &["cluster set-home east", "cluster set-home east --survive region"]),
    ("cluster unset-home", &["cluster unset-home"]),
    ("shard split", &["shard split 1", "shard split 1 --at 20000"]),
    ("shard merge", &["shard merge 2 3"]),
    ("shard lead", &["shard lead 2 3"]),
    ("recover inventory", &["recover inventory --data d1 > n1.json"]),
    ("recover plan", &["recover plan --data d1 n1.json n2.json"]),
    ("recover apply", &["recover apply --data d1 n1.json n2.json"]),
    (
        "backup",
        &[
            "backup full backups",
            "backup incremental backups",
            "backup continuous backups --keep 14d",
            "backup full s3://bucket/shop --url postgresql://postgres@db1:5432 --certs certs",
        ],
    ),
    (
        "restore",
        &[
            "restore backups",
            "restore backups --data new-data",
            "restore backups --as-of '2027-01-02 03:04:05+00' -d shop --table orders --as orders_before",
        ],
    ),
    (
        "migrate",
        &[
            "migrate postgresql://postgres@old/shop --check",
            "migrate postgresql://postgres@old/shop",
            "migrate postgresql://postgres@old/shop --cutover --way-back postgresql://postgres@db1,db2,db3/shop",
        ],
    ),
    ("verify", &["verify backups", "verify backups --key-file keys"]),
    ("check", &["check", "check --url postgresql://postgres@db1:5432 --certs certs"]),
    (
        "export",
        &[
            "export orders.parquet --table orders",
            "export large.csv -d shop --query 'select * from orders where 100 < total'",
        ],
    ),
    (
        "import",
        &[
            "import orders.parquet --table orders",
            "import names.csv --table customers --columns id,name",
            "import orders.csv --table orders --url https://ann@db1:8432/shop --certs certs",
        ],
    ),
    ("sim", &["sim --seed 7 --html run.html", "sim --sql schema.sql --workload transfer.sql"]),
    (
        "restore-superuser",
        &["restore-superuser --data d1", "restore-superuser --peer-addr db1:7432 --certs certs"],
    ),
    ("cert init", &["cert init --certs certs"]),
    ("cert node", &["cert node 1 db1.example 10.0.0.1 --certs certs"]),
    ("cert client", &["cert client ann --certs certs"]),
    ("audit verify", &["audit verify --data d1"]),
    (
        "completions",
        &[
            "completions bash > ~/.local/share/bash-completion/completions/shardforge",
            "completions fish > ~/.config/fish/completions/shardforge.fish",
        ],
    ),
    ("man", &["man ~/.local/share/man/man1"]),
];

/// Returns the command line with the examples.
pub(crate) fn command() -> Command {
    with_examples(Cli::command(), "")
}

/// Adds the examples of a command. A group of commands gets those of its members.
fn with_examples(command: Command, path: &str) -> Command {
    let is_shown = |name: &str| name == path || name.starts_with(&format!("{path} "));
    let lines = EXAMPLES.iter().filter(|(name, _)| is_shown(name)).flat_map(|(_, lines)| *lines);
    let lines = String::from_iter(lines.map(|line| format!("\n  shardforge {line}")));
    let command = command.mut_subcommands(|member| {
        let path = format!("{path} {}", member.get_name());
        with_examples(member, path.trim_start())
    });
    if lines.is_empty() || command.get_after_help().is_some() {
        command
    } else if path.is_empty() {
        command.after_help(format!("Examples:{lines}\n\n{EXIT_CODES}"))
    } else {
        command.after_help(format!("Examples:{lines}"))
    }
}

/// Runs `completions`.
pub(crate) fn completions(shell: Shell) -> Exit {
    // The library panics if a write fails, for example to a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "shardforge", &mut script);
    match io::stdout().write_all(&script) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            fail(Exit::Error, format!("cannot write the script: {error}; choose another file"))
        }
        Ok(()) | Err(_) => Exit::Ok,
    }
}

/// Runs `man`.
pub(crate) fn man(folder: &Path) -> Exit {
    let mut root = command().disable_help_subcommand(true);
    root.build();
    let name = folder.display();
    match std::fs::create_dir_all(folder).and_then(|()| write_pages(&root, folder)) {
        Ok(count) => {
            println!("shardforge wrote {count} pages to {name}");
            Exit::Ok
        }
        Err(error) => {
            fail(Exit::Error, format!("cannot write to {name}: {error}; choose another folder"))
        }
    }
}

/// Writes the pages of a command and its members, and returns their number.
fn write_pages(command: &Command, folder: &Path) -> io::Result<usize> {
    let extra = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let page = clap_mangen::Man::new(command.clone().after_help(None::<&str>))
        .source(concat!("ShardForge ", env!("CARGO_PKG_VERSION")))
        .date(page_date());
    let mut text = Vec::new();
    page.render(&mut text)?;
    // The library would put all of this into one section, and fill its lines.
    for part in extra.split("\n\n").filter(|part| !part.is_empty()) {
        let (title, body) = part.split_once(":\n").unwrap_or(("Notes", part));
        writeln!(text, ".SH {}\n.nf", title.to_uppercase())?;
        for line in body.lines() {
            let line = line.trim_start().replace('\\', "\\e").replace('-', "\\-");
            writeln!(text, "\\&{}", line.replace('\'', "\\(aq"))?;
        }
        writeln!(text, ".fi")?;
    }
    std::fs::write(folder.join(page.get_filename()), text)?;
    let members = command.get_subcommands().filter(|member| !member.is_hide_set());
    Ok(1 + members.map(|member| write_pages(member, folder)).sum::<io::Result<usize>>()?)
}

/// Returns the day of `SOURCE_DATE_EPOCH`, which builders of packages set, or else today.
fn page_date() -> String {
    let given = std::env::var("SOURCE_DATE_EPOCH").ok().and_then(|text| text.parse().ok());
    let time = given.and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    time.unwrap_or_else(jiff::Timestamp::now).strftime("%Y-%m-%d").to_string()
}
