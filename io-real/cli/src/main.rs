//! The executable: server and command line.

#![forbid(unsafe_code)]

use std::process::ExitCode;

use shardforge_io_real::allocator::CountingAllocator;

// Statements and log entries allocate many small, short-lived blocks. With glibc's allocator a bulk load spent a
// third of its time on merging freed blocks.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn main() -> ExitCode {
    let exit = shardforge_cli::run();
    shardforge_io_real::logs::flush();
    exit.into()
}
