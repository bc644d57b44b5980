//! `identity`: creates, shows, certifies and revokes identities. Only `revoke` and `baseline` contact a node, and only `new` creates a file.

mod baseline;

use std::path::Path;

use bruit_core::runtime::tools::hex::{hex, unhex};
use bruit_core::runtime::tools::{IdentityFile, Request};
use bruit_core::runtime::{self, install_certificate, issue_certificate, issue_revocation};
use serde_json::json;

use crate::args::Args;
use crate::connection::Program;
use crate::settings::Settings;
use crate::{Failure, NO, Result, WRONG, output};

pub fn identity(args: &Args) -> Result<u8> {
    match args.words.first().map_or("", |act| &**act) {
        "new" => new(args),
        "show" => show(args, operands(args, ["show", "FILE"], &[])?[1]),
        "certify" => certify(args),
        "install" => {
            let [_, file, certificate] = operands(args, ["install", "FILE", "CERTIFICATE"], &[])?;
            install_certificate(file, certificate).map_err(Failure::wrong).and_then(|()| show(args, file))
        }
        "revoke" => revoke(args),
        "baseline" => baseline::baseline(args),
        _ => Err(Failure::new(WRONG, "expected new, show, certify, install, revoke or baseline")),
    }
}

fn new(args: &Args) -> Result<u8> {
    let [_, file] = operands(args, ["new", "FILE"], &[])?;
    if Path::new(file).symlink_metadata().is_ok() {
        return Err(Failure::new(NO, format!("{file} exists already; `bruit identity show` prints its key")));
    }
    let public = runtime::identity(file).map_err(Failure::wrong)?;
    output::done(args, &json!({ "public_key": public }), &public)
}

fn show(args: &Args, path: &str) -> Result<u8> {
    let file = IdentityFile::open_existing(Path::new(path)).map_err(Failure::wrong)?;
    let mut fields = vec![("public_key", hex(&file.identity().public()))];
    if let Some(certificate) = file.certificate {
        let expiry = certificate.expiry().map_or("never".into(), |expiry| output::date(expiry.0));
        fields.extend([("role", certificate.role().name().into()), ("expires", expiry)]);
    }
    if let Some(subject) = file.subject {
        fields.extend([("name", subject.name), ("cluster", subject.cluster), ("authority", hex(&subject.authority))]);
    }
    let rows = Vec::from_iter(fields.iter().map(|(field, value)| vec![field.to_string(), output::plain(value)]));
    output::done(args, &fields.into_iter().collect(), &output::columns(&rows))
}

/// Prints the certificate for a key, and installs the one for a file.
fn certify(args: &Args) -> Result<u8> {
    let [_, holder] = operands(args, ["certify", "FILE|KEY"], &["authority", "name", "role", "lifetime"])?;
    let (authority, name, public) = (required(args, "authority")?, required(args, "name")?, public_key(holder)?);
    let (role, cluster) =
        (args.get("role").unwrap_or("member").parse().map_err(Failure::wrong)?, Settings::label(args)?);
    let certificate =
        issue_certificate(authority, &public, &cluster, name, role, args.time("lifetime")?).map_err(Failure::wrong)?;
    if public == holder {
        return output::done(args, &json!({ "certificate": certificate }), &certificate);
    }
    install_certificate(holder, &certificate)?;
    show(args, holder)
}

fn revoke(args: &Args) -> Result<u8> {
    let [_, holder] = operands(args, ["revoke", "[FILE|KEY]"], &["authority", "name"])?;
    if holder.is_empty() == args.get("name").is_none() {
        return Err(Failure::new(WRONG, "expected either a file, a public key or --name"));
    }
    let (authority, settings) = (required(args, "authority")?, Settings::new(args)?);
    let mut program = Program::reach(&settings)?;
    let public = match args.get("name") {
        Some(member) => output::text(&program.ask_one(&Request::Identity { member: member.into() })?, "public_key"),
        None => public_key(holder)?,
    };
    if public.eq_ignore_ascii_case(&public_key(authority)?) {
        return Err(Failure::new(WRONG, "an authority cannot revoke itself: remove it from identity_authority"));
    }
    let revocation = issue_revocation(authority, &public, &settings.cluster).map_err(Failure::wrong)?;
    program.ask_with(&Request::Revoke {}, revocation.as_bytes())?;
    output::done(args, &json!({ "revoked": public }), &format!("revoked {public}"))
}

fn public_key(holder: &str) -> Result<String> {
    if unhex::<32>(holder).is_some() {
        return Ok(holder.into());
    }
    Ok(hex(&IdentityFile::open_existing(Path::new(holder)).map_err(Failure::wrong)?.identity().public()))
}

fn required<'a>(args: &'a Args, option: &str) -> Result<&'a str> {
    args.get(option).ok_or_else(|| Failure::new(WRONG, format!("missing option --{option}")))
}

fn operands<'a, const N: usize>(args: &'a Args, names: [&str; N], options: &[&str]) -> Result<[&'a str; N]> {
    args.allow_only(options)?;
    Ok(args.expect(names)?.map(Option::unwrap_or_default))
}
