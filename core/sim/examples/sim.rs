//! Runs scenarios of the simulator, and prints the results.
//!
//!     make sim ARGS='examples/sim/crash.scn'                    one scenario
//!     make sim ARGS='a.scn b.scn trials=50'                     several, side by side
//!     make sim ARGS='nodes=100 loss=0.1 kill=3 trials=20'       without a file: form, five calm seconds, and then this
//!
//! [`sim::command`](bruit_sim::command) says what else can be written.

use std::process::ExitCode;

pub use bruit_sim::command::run;

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match run(&words, &mut std::io::stdout()) {
        Ok(all_succeeded) => ExitCode::from(u8::from(!all_succeeded)),
        Err(text) => {
            eprintln!("sim: {text}");
            ExitCode::from(2)
        }
    }
}
