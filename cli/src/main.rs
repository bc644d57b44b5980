use std::process::ExitCode;

fn main() -> ExitCode {
    ExitCode::from(bruit_cli::run(std::env::args_os().skip(1)))
}
