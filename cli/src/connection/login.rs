//! Mutual authentication with a node that has an identity.

use std::path::Path;

use bruit_core::runtime::tools::{IdentityFile, Request};
use bruit_core::wire::certificate::{Credential, Role};

use super::{Piece, Program};
use crate::settings::Settings;
use crate::{Failure, NO, Result, output};

impl Program {
    pub(super) fn log_in(&mut self, settings: &Settings) -> Result<()> {
        let Settings { login, cluster, .. } = settings;
        let file = match &login.file {
            Some(path) => Some(IdentityFile::open_existing(Path::new(path)).map_err(Failure::wrong)?),
            None if self.address.ip().is_loopback() && !settings.keys.is_empty() => self.identity_of_node()?,
            None => None,
        };
        let Some(file) = file else { return Ok(()) };
        let (identity, (own, run_key)) = (file.identity(), self.seal.run);
        let name = file.subject.as_ref().map_or(&login.name, |subject| &subject.name);
        let answer = self.authenticate(&Credential::issue(&identity, cluster, name, &run_key, self.run))?;
        let Some((token, credential)) =
            answer.as_ref().and_then(|piece| Some((piece.value["token"].as_str()?, &piece.data)))
        else {
            if file.certificate.is_some() {
                output::diagnostic(&format!(
                    "bruit: {} has not proven its identity: it runs an earlier release, or has no authority",
                    self.place
                ));
            }
            return Ok(());
        };
        let authorities = Vec::from_iter(
            login.authorities.iter().copied().chain(file.subject.iter().map(|subject| subject.authority)),
        );
        let is_trusted =
            |node: &Credential<'_>| node.public == identity.public() || node.certified(&authorities, cluster).is_some();
        let Some(node) = Credential::verify(credential, cluster, self.run, own).filter(is_trusted) else {
            let text = "the node's certificate is from an unknown authority; if you trust it, pass a --config with that identity_authority";
            return Err(Failure::new(NO, format!("{}: {text}", self.place)));
        };
        let envelope = &mut self.seal.envelope;
        envelope.agree(self.run, &node.run_key).iter().for_each(|met| envelope.meet(met));
        envelope.set_role(self.run, Some(Role::ReadOnly));
        // A handshake makes the node send the newer keys that it has withheld so far.
        self.seal.owed = self.seal.owed.with_challenge(self.seal.challenge);
        self.token = Some(token.into());
        Ok(())
    }

    /// The node's own identity, if it names a file that this user can read.
    fn identity_of_node(&mut self) -> Result<Option<IdentityFile>> {
        let answer = self.authenticate(&[])?;
        let path = answer.as_ref().and_then(|piece| piece.value["identity"].as_str()).map(Path::new);
        Ok(path.filter(|path| path.is_file()).and_then(|path| IdentityFile::open_existing(path).ok()))
    }

    /// `None` from an earlier release.
    fn authenticate(&mut self, credential: &[u8]) -> Result<Option<Piece>> {
        let question = self.begin(&Request::Authenticate {}, credential)?;
        let answer = self.rest_of(question);
        self.answers.remove(&question);
        match answer {
            Err(e) if e.code.as_deref() == Some("E_UNSUPPORTED") => Ok(None),
            answer => Ok(answer?.pop()),
        }
    }
}
