//! `manual`: the page for man(1), from the table of commands.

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
        ".TH BRUIT 1 \"\" \"bruit {}\" \"User Commands\"\n.SH NAME\nbruit \\- asks a running program that embeds bruit\n.SH \
         SYNOPSIS\n.B bruit\n.I COMMAND\n[options]\n.SH DESCRIPTION\nThe tool connects to the port of a program that embeds \
         bruit, and shows that it has the cluster's key. It needs no agent, and is no member itself.\n.SH COMMANDS\n",
        env!("CARGO_PKG_VERSION")
    );
    for command in COMMANDS {
        let _ = writeln!(text, ".SS {} {}", command.name, escaped(command.words));
        let _ = writeln!(text, "{}.\n.PP\n.EX\n{}\n.EE", escaped(command.about), escaped(command.example));
        options(&mut text, command.options);
    }
    text.push_str(".SH OPTIONS OF ALL COMMANDS\n");
    options(&mut text, COMMON);
    text.push_str(
        ".SH COMMANDS UNDER A LOCK\n.B bruit lock\nruns its command in a process group of its own, and holds the lock until that \
         group is empty. It forwards SIGINT, SIGQUIT and SIGHUP to the group. If it gets SIGTERM, is killed or loses the lock, \
         the group gets SIGTERM, and SIGKILL after the grace period. If the lease is not renewed, the group gets SIGKILL before \
         the lease ends, whatever the grace period. A process that leaves the group is not covered.\n.PP\nThe command finds \
         the name of the lock in BRUIT_LOCK and the fencing token in BRUIT_FENCE.\n",
    );
    text.push_str(
        ".SH EXIT STATUS\n.TP\n.B 0\nwell\n.TP\n.B 1\nthe answer is no, or the program has refused\n.TP\n.B 2\nthe words on the command \
         line are wrong\n.TP\n.B 3\nno program can be reached there\n.PP\n.B bruit lock\nexits with the status of its command, with 127 if that cannot be started, and with 1 or 3 if the \
         lock is lost.\n",
    );
    text
}

fn options(text: &mut String, options: &[Opt]) {
    for opt in options {
        let _ = writeln!(text, ".TP\n.B \\-\\-{} {}\n{}", escaped(opt.name), escaped(opt.value), escaped(opt.about));
    }
}

/// A line that begins with a dot or a quote would be a request to the formatter.
fn escaped(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-");
    if text.starts_with(['.', '\'']) { format!("\\&{text}") } else { text }
}
