//! `completion`: generates bash, zsh and fish completions from the command table.

use std::fmt::Write;

use crate::args::{Args, COMMON, Command};
use crate::commands::COMMANDS;
use crate::{Failure, Result, WELL, WRONG, output};

pub fn completion(args: &Args) -> Result<u8> {
    let [shell] = args.expect(["SHELL"])?;
    let text = match shell {
        Some("bash") => bash(),
        Some("zsh") => zsh(),
        Some("fish") => fish(),
        other => return Err(Failure::new(WRONG, format!("{}: expected bash, zsh or fish", other.unwrap_or_default()))),
    };
    output::line(text.trim_end())?;
    Ok(WELL)
}

fn options(command: &Command) -> String {
    let names = command.options.iter().chain(COMMON).map(|opt| format!("--{}", opt.name));
    names.collect::<Vec<_>>().join(" ")
}

/// The alternatives in `a|b|c`, if the text has that form.
fn choices(text: &str) -> Option<String> {
    (text.contains('|') && !text.contains(char::is_uppercase)).then(|| text.replace('|', " "))
}

/// The command's subcommands, if it has any.
fn acts(command: &Command) -> Option<String> {
    command.words.split(' ').next().and_then(choices)
}

/// Falls back to file names where nothing else matches.
fn bash() -> String {
    let names: Vec<&str> = COMMANDS.iter().map(|command| command.name).collect();
    let mut commands = String::new();
    for command in COMMANDS {
        let acts = acts(command).unwrap_or_default();
        let _ = writeln!(commands, "    {}) acts=\"{acts}\" options=\"{}\" ;;", command.name, options(command));
    }
    let mut values = String::new();
    for opt in COMMANDS.iter().flat_map(|command| command.options).chain(COMMON) {
        if let Some(words) = choices(opt.value) {
            let _ = writeln!(values, "    *:--{}:*) words=\"{words}\" ;;", opt.name);
        }
    }
    let names = names.join(" ");
    format!(
        r#"_bruit() {{
  local words acts options current="${{COMP_WORDS[COMP_CWORD]}}"
  case "${{COMP_WORDS[1]}}" in
{commands}  esac
  case "$COMP_CWORD:${{COMP_WORDS[COMP_CWORD-1]}}:$current" in
    1:* | 2:help:*) words="{names} help version" ;;
{values}    *:*:-*) words="$options" ;;
    2:*) words="$acts" ;;
  esac
  COMPREPLY=($(compgen -W "$words" -- "$current"))
}}
complete -o default -F _bruit bruit
"#
    )
}

/// zsh runs this file as the function `_bruit` on the first Tab press, which must complete too.
fn zsh() -> String {
    let first = "[[ $funcstack[1] != _bruit ]] || _bash_complete -o default -F _bruit";
    format!("#compdef bruit\nautoload -U +X bashcompinit && bashcompinit\n{}{first}\n", bash())
}

fn fish() -> String {
    let quoted = |text: &str| format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'"));
    let mut text = String::new();
    for command in COMMANDS {
        let (name, about) = (command.name, quoted(command.about));
        let _ = writeln!(text, "complete -c bruit -n __fish_use_subcommand -f -a {name} -d {about}");
        if let Some(acts) = acts(command) {
            let _ = writeln!(text, "complete -c bruit -n '__fish_seen_subcommand_from {name}' -f -a '{acts}'");
        }
        for opt in command.options.iter().chain(COMMON) {
            let value = match choices(opt.value) {
                Some(words) => format!(" -x -a '{words}'"),
                None if opt.value.is_empty() => String::new(),
                None => " -r".into(),
            };
            let (opt, about) = (opt.name, quoted(opt.about));
            let _ =
                writeln!(text, "complete -c bruit -n '__fish_seen_subcommand_from {name}' -l {opt}{value} -d {about}");
        }
    }
    text
}
