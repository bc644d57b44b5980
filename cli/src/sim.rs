//! `sim`: runs the simulator, like `make sim`.

use bruit_sim::command;

use crate::args::Args;
use crate::{Failure, NO, Result, WELL, WRONG};

pub fn sim(args: &Args) -> Result<u8> {
    let mut words = args.words.clone();
    if args.is_json()? && !words.is_empty() {
        words.push("json=-".into());
    }
    let has_succeeded = command::run(&words, &mut std::io::stdout()).map_err(|text| Failure::new(WRONG, text))?;
    Ok(if has_succeeded { WELL } else { NO })
}
