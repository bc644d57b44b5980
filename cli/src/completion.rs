//! `completion`: commands and their options for bash, zsh and fish, from the table of commands.

use std::fmt::Write;

use crate::args::Args;
use crate::commands::{COMMANDS, COMMON, Command};
use crate::{Failure, Result, WELL, WRONG, output};

pub fn completion(args: &Args) -> Result<u8> {
    let [shell] = args.expect(["SHELL"])?;
    let text = match shell {
        Some("bash") => bash(),
        Some("zsh") => format!("#compdef bruit\nautoload -U +X bashcompinit && bashcompinit\n{}", bash()),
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

fn bash() -> String {
    let names: Vec<&str> = COMMANDS.iter().map(|command| command.name).collect();
    let mut cases = String::new();
    for command in COMMANDS {
        // The first word behind some commands is one of a few.
        let acts =
            command.words.split(' ').next().filter(|acts| acts.contains('|') && !acts.contains(char::is_uppercase));
        let acts = acts.map_or(String::new(), |acts| acts.replace('|', " ") + " ");
        let _ = writeln!(cases, "    {}) words=\"{acts}{}\" ;;", command.name, options(command));
    }
    format!(
        "_bruit() {{\n  local words current=\"${{COMP_WORDS[COMP_CWORD]}}\"\n  if [ \"$COMP_CWORD\" -eq 1 ]; then\n    words=\"{} help \
         version\"\n  else\n    case \"${{COMP_WORDS[1]}}\" in\n{cases}    esac\n  fi\n  COMPREPLY=($(compgen -W \"$words\" -- \
         \"$current\"))\n}}\ncomplete -o default -F _bruit bruit\n",
        names.join(" ")
    )
}

fn fish() -> String {
    let quoted = |text: &str| format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'"));
    let mut text = String::new();
    for command in COMMANDS {
        let (name, about) = (command.name, quoted(command.about));
        let _ = writeln!(text, "complete -c bruit -n __fish_use_subcommand -f -a {name} -d {about}");
        for opt in command.options.iter().chain(COMMON) {
            let value = if opt.value.is_empty() { "" } else { " -r" };
            let (opt, about) = (opt.name, quoted(opt.about));
            let _ =
                writeln!(text, "complete -c bruit -n '__fish_seen_subcommand_from {name}' -l {opt}{value} -d {about}");
        }
    }
    text
}
