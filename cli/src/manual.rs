//! `manual`: generates the man page from the command table.

use std::fmt::Write;

use crate::args::{Args, COMMON, Opt};
use crate::commands::COMMANDS;
use crate::{Result, WELL, output};

pub fn manual(args: &Args) -> Result<u8> {
    args.expect([])?;
    output::line(page().trim_end())?;
    Ok(WELL)
}

fn page() -> String {
    let mut text = format!(
        ".TH BRUIT 1 \"\" \"bruit {}\" \"User Commands\"\n.SH NAME\nbruit \\- inspect and control a bruit cluster\n.SH \
         SYNOPSIS\n.B bruit\n.I COMMAND\n[OPTIONS]\n.SH DESCRIPTION\n.B bruit\nconnects to the cluster port of any \
         running node and authenticates with the cluster key. It needs no agent and, except for\n\
         .BR \"bruit agent\" ,\ndoes not join the cluster.\n.SH COMMANDS\n",
        env!("CARGO_PKG_VERSION")
    );
    for command in COMMANDS {
        let _ = writeln!(text, ".SS {} {}", command.name, escaped(command.words));
        let _ = writeln!(text, "{}.\n.PP\n.EX\n{}\n.EE", escaped(command.about), escaped(command.example));
        options(&mut text, command.options);
    }
    text.push_str(".SH GLOBAL OPTIONS\n");
    options(&mut text, COMMON);
    text.push_str(
        ".SH RUNNING A COMMAND UNDER A LOCK\n.B bruit lock\nruns the command in a new process group and holds the lock \
         until that group is empty. It forwards SIGINT, SIGQUIT and SIGHUP to the group. If it receives SIGTERM, is \
         killed or loses the lock, the group receives SIGTERM, then SIGKILL after the grace period. If the lease is not \
         renewed, the group receives SIGKILL before the lease expires, regardless of the grace period. Processes that \
         leave the group are not supervised.\n.PP\nThe command's environment has the lock name in BRUIT_LOCK and the \
         fencing token in BRUIT_FENCE. BRUIT_FENCE_TEXT has the token as 20 digits, which sort correctly as a string.\n",
    );
    text.push_str(
        ".SH EXIT STATUS\n.TP\n.B 0\nSuccess.\n.TP\n.B 1\nA check failed, or the node refused the request.\n.TP\n\
         .B 2\nUsage error: an argument, or a file that it names, is invalid.\n.TP\n.B 3\nThe node is unreachable or \
         does not respond.\n.PP\n.B bruit lock\nexits with the command's status, with 127 if the command cannot be \
         started, and with 1 or 3 if the lock is lost.\n",
    );
    text
}

fn options(text: &mut String, options: &[Opt]) {
    for opt in options {
        let _ = writeln!(text, ".TP\n.B \\-\\-{} {}\n{}", escaped(opt.name), escaped(opt.value), escaped(opt.about));
    }
}

/// Escapes text for roff, which treats a line starting with a dot or a quote as a request.
fn escaped(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-");
    if text.starts_with(['.', '\'']) { format!("\\&{text}") } else { text }
}
