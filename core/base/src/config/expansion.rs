//! Expands `${VAR}` in the values of a file, and `~` in paths. Without `std`, there is no environment, and both are refused.

use alloc::format;
use alloc::string::String;

use crate::error::{Code, Error, Result};

/// Replaces `${NAME}` and `${NAME:-default}`. Commands are left to their shell.
pub fn variables(key: &str, value: &str) -> Result<String> {
    let key = key.to_ascii_lowercase();
    let command = if key.contains("handler") && !key.contains("timeout") { Some(0) } else { value.find("exec:") };
    let ((mut rest, command), mut expanded) = (value.split_at(command.unwrap_or(value.len())), String::new());
    let may_have_dollars = ["meta.", "token", "proxy"].iter().any(|word| key.contains(word));
    while let Some((before, after)) = rest.split_once('$') {
        expanded += before;
        let Some(after) = after.strip_prefix('{') else {
            if !may_have_dollars && after.starts_with(|c: char| c.is_ascii_uppercase() || c == '(') {
                return Err(refused("a variable needs braces, as in ${NAME}"));
            }
            (expanded, rest) = (expanded + "$", after);
            continue;
        };
        let inside;
        (inside, rest) = after.split_once('}').ok_or_else(|| refused("${ lacks its closing brace"))?;
        let (name, default) = inside.split_once(":-").map_or((inside, None), |(name, default)| (name, Some(default)));
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') || inside.contains("${") {
            return Err(refused("expected ${NAME} or ${NAME:-default}"));
        }
        expanded += &variable(name).or(default.map(String::from)).ok_or_else(|| {
            refused(&format!(
                "the environment variable {name} is unset or empty; export it, or write ${{{name}:-default}}"
            ))
        })?;
    }
    Ok(expanded + rest + command)
}

/// Replaces a leading `~`. Returns `None` for `~user/`, or if the home directory is unknown.
pub fn home(path: &str) -> Option<String> {
    match path.strip_prefix('~') {
        Some(rest) if rest.is_empty() || rest.starts_with(['/', '\\']) => {
            Some(variable("HOME").or_else(|| variable("USERPROFILE"))? + rest)
        }
        Some(rest) if rest.contains('/') => None,
        _ => Some(path.into()),
    }
}

fn variable(_name: &str) -> Option<String> {
    #[cfg(feature = "std")]
    return std::env::var(_name).ok().filter(|value| !value.is_empty());
    #[cfg(not(feature = "std"))]
    None
}

fn refused(cause: &str) -> Error {
    Error::new(Code::Invalid, format!("{cause}; single quotes keep a value as it is"))
}
