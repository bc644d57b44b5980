//! Authenticates and authorizes tool requests.
//!
//! A tool presents a [`Credential`]. The node pairs with the run key in it, and returns its own credential and a token
//! under the pairwise key. Every later request carries the token, so a recorded credential is useless. A member that
//! relays a request names its origin instead.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::job::Job;
use super::request::{ConsensusCall, Request};
use crate::node::{Node, Shared};
use bruit_os::clock;
use bruit_os::lock::Mutex;
use bruit_os::random::random;
use bruit_proto::config::{Plaintext, Tools};
use bruit_proto::error::{Code, Error, Result};
use bruit_proto::hex::hex;
use bruit_proto::id::RunId;
use bruit_proto::sorted::SortedMap;
use bruit_proto::wire::certificate::{Certificate, Credential, Role};
use bruit_proto::wire::identity::PublicKey;

/// More than a node has links by default. Beyond it, a new tool displaces another.
const SESSIONS_MAX: usize = 4096;

/// The fields of a request that say who sends it.
#[derive(Deserialize)]
pub(super) struct Claims {
    token: Option<String>,
    origin: Option<Principal>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Principal {
    pub name: String,
    role: Role,
}

pub(super) struct Caller {
    pub run: RunId,
    pub address: SocketAddr,
    pub is_member: bool,
    /// The node has an authority, which vouches for the names.
    pub is_certified: bool,
    /// The tool if it has authenticated, and the member that relays it. The request has the rights that both have.
    pub tool: Option<Principal>,
    relay: Option<Principal>,
    /// The tool has this node's own identity.
    is_owner: bool,
}

#[derive(Clone)]
struct Session {
    token: String,
    principal: Principal,
    public: PublicKey,
    /// `None` for the node's own identity, which works as long as the node does.
    certificate: Option<Certificate>,
}

/// The tools that have authenticated, by their runs.
#[derive(Default)]
pub(super) struct Sessions(Mutex<SortedMap<RunId, Session>>);

fn refused(node: &Shared, text: &str) -> Error {
    Error::new(Code::Refused, format!("{}: {text}", node.name()))
}

/// It does not name the node.
fn uncertified() -> Error {
    Error::new(Code::Refused, "the node answers only tools with a certificate from its authority: pass --identity FILE")
}

fn has_authority(node: &Shared) -> bool {
    !node.config.lock().identity_authority.is_empty()
}

impl Sessions {
    pub fn authenticate(&self, node: &Arc<Shared>, job: &mut Job, credential: &[u8]) -> Result<()> {
        let (config, run) = (node.config.lock().clone(), job.caller.run);
        if config.identity.is_empty() || credential.is_empty() {
            // A local tool can then prove that it reads the file.
            let is_told = job.caller.is_loopback() && !has_authority(node);
            let path = (is_told && !config.identity.is_empty()).then(|| node.locate(&config.identity));
            return job.item(&json!({ "identity": path.as_ref().and_then(|path| path.to_str()) }));
        }
        let (own, sockets) =
            node.peek(|live| (live.engine.run(), live.sockets.clone())).ok_or_else(|| node.state_error())?;
        let credential = Credential::verify(credential, &config.cluster, run, own)
            .filter(|_| !job.caller.is_member)
            .ok_or_else(uncertified)?;
        let public = credential.public;
        let own_role = node
            .peek(|live| live.engine.role_of(own).filter(|_| live.engine.identity_of(own) == Some(public)))
            .flatten();
        let (name, role, certificate) = match (own_role, credential.certified(&config.authorities(), &config.cluster)) {
            (Some(role), _) => (node.name().to_string(), role, None),
            (None, Some(certificate)) => (credential.name.into(), certificate.role(), Some(certificate)),
            (None, None) if has_authority(node) => {
                let text = format!(
                    "the tool's identity has no certificate for the name {:?} from an authority of the node: certify it",
                    credential.name
                );
                return Err(Error::new(Code::Refused, text));
            }
            (None, None) => return job.item(&json!({})),
        };
        let session =
            Session { token: hex(&random::<16>()?), principal: Principal { name, role }, public, certificate };
        session.check(node)?;
        // It follows key changes, and its own keys count for nothing.
        sockets.learn_key(run, Some((credential.run_key, Role::ReadOnly)));
        let displaced = {
            let mut all = self.0.lock();
            all.insert(run, session.clone());
            all.keys().copied().find(|&other| other != run).filter(|_| all.len() > SESSIONS_MAX)
        };
        displaced.into_iter().for_each(|run| self.end(node, run));
        let answer = node.peek(|live| live.engine.credential(run)).flatten().ok_or_else(|| node.state_error())?;
        job.item_with(&json!({ "token": session.token }), &answer)
    }

    pub fn end(&self, node: &Arc<Shared>, run: RunId) {
        let session = self.0.lock().remove(&run);
        session.and_then(|_| node.peek(|live| live.sockets.clone())).inspect(|sockets| sockets.learn_key(run, None));
    }

    pub fn identify(&self, node: &Arc<Shared>, caller: &mut Caller, claims: Claims) -> Result<()> {
        let session =
            self.0.lock().get(&caller.run).filter(|session| Some(&session.token) == claims.token.as_ref()).cloned();
        if let Some(session) = session {
            session.check(node)?;
            (caller.is_owner, caller.tool) = (session.certificate.is_none(), Some(session.principal));
        } else if caller.is_member {
            let relay =
                node.peek(|live| live.engine.name_of(caller.run).zip(live.engine.role_of(caller.run))).flatten();
            caller.relay = relay.map(|(name, role)| Principal { name: name.to_string(), role });
            caller.tool = claims.origin.filter(|_| caller.relay.is_some());
        }
        caller.is_certified = has_authority(node);
        if caller.is_certified
            && caller.tool.is_none()
            && let Some(relay) = &caller.relay
        {
            return Err(refused(
                node,
                &format!("{} has not authenticated the tool: upgrade it, or pass this node's --address", relay.name),
            ));
        }
        if caller.tool.is_none() && caller.is_certified { Err(uncertified()) } else { Ok(()) }
    }

    /// Fails if a tool, or a former member, has lost its rights during a response.
    pub fn recheck(&self, node: &Arc<Shared>, run: RunId, has_read: bool) -> Result<()> {
        let session = self.0.lock().get(&run).cloned();
        match session {
            Some(session) => session.check(node),
            None if has_read && has_authority(node) => Err(uncertified()),
            None => Ok(()),
        }
    }
}

impl Session {
    fn check(&self, node: &Arc<Shared>) -> Result<()> {
        let cause = if node.peek(|live| live.engine.is_revoked(&self.public)) == Some(true) {
            "is revoked: use a new identity"
        } else if self.certificate.is_some_and(|certificate| certificate.has_expired(clock::wall())) {
            "has expired: renew it"
        } else {
            return Ok(());
        };
        Err(Error::new(Code::Refused, format!("the certificate of {} {cause}", self.principal.name)))
    }
}

impl Caller {
    pub fn new(run: RunId, address: SocketAddr, is_member: bool) -> Caller {
        Caller { run, address, is_member, is_certified: false, tool: None, relay: None, is_owner: false }
    }

    fn is_loopback(&self) -> bool {
        self.address.ip().to_canonical().is_loopback()
    }

    /// Those whose rights limit the request.
    pub fn principals(&self) -> impl Iterator<Item = &Principal> {
        self.tool.iter().chain(&self.relay)
    }

    pub fn authorize(&self, node: &Arc<Shared>, request: &Request) -> Result<()> {
        let config = node.config.lock().clone();
        let is_open = || {
            let is_sealed = node.peek(|live| {
                let envelope = live.sockets.envelope();
                !envelope.keyring().keys.is_empty() && envelope.keyring().plaintext == Plaintext::Refused
            });
            is_sealed != Some(true)
        };
        // Without an authority, a member relays what it could do itself.
        let is_relayed = self.relay.is_some()
            && (request.is_about_data() || matches!(request, Request::Consensus { .. } | Request::Stores { .. }));
        let cause = match config.tools {
            Tools::None => "the program does not answer tools (tools = none)",
            Tools::Read if request.changes() => "tools have read-only access (tools = read)",
            _ if has_authority(node) => return self.check_role(node, request, self.is_owner),
            _ if !request.changes() => return Ok(()),
            _ if !self.is_loopback() && is_open() => {
                "members accept plaintext, so only tools on the same machine may make changes"
            }
            _ if !config.identity.is_empty() && !self.is_owner && !is_relayed => {
                "the member has an identity, so only tools on the same machine that can read its file may act in its name: pass --identity FILE"
            }
            _ => return Ok(()),
        };
        Err(refused(node, cause))
    }

    /// Whether the request may go to another member, which may be too old to check that.
    pub fn authorize_relay(&self, node: &Arc<Shared>, request: &Request) -> Result<()> {
        if has_authority(node) { self.check_role(node, request, false) } else { Ok(()) }
    }

    fn check_role(&self, node: &Shared, request: &Request, is_owner: bool) -> Result<()> {
        use Request::*;
        let (needed, action) = match request {
            Relay { request, .. } => return self.check_role(node, request, is_owner),
            ChangeKeys { .. }
            | Forget { .. }
            | Revoke {}
            | Consensus { call: ConsensusCall::SetVoters { .. } | ConsensusCall::ResetVoters { .. }, .. } => {
                (Role::MANAGER, "manage the cluster")
            }
            Stores { .. } if request.changes() => (Role::MANAGER, "manage the cluster"),
            // The node's own role limits the rest.
            _ if is_owner => return Ok(()),
            Events { topics, .. } if !topics.is_empty() => (Role::Admin, "read another member's messages"),
            _ if request.changes() => (Role::Admin, "act in another member's name"),
            _ => return Ok(()),
        };
        self.principals()
            .try_for_each(|one| one.role.require(needed, &one.name, action))
            .map_err(|e| refused(node, &e.text))
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.tool {
            Some(Principal { name, role }) => write!(f, "the tool {name:?} ({})", role.name())?,
            None => f.write_str("an anonymous tool")?,
        }
        self.relay.iter().try_for_each(|relay| write!(f, " through {:?}", relay.name))?;
        write!(f, " at {}", self.address)
    }
}

pub(super) fn describe_identity(node: &Node, job: &mut Job, member: &str) -> Result<()> {
    let run = node.members()?.find(member).map(|listed| listed.run);
    let public = node.shared().peek(|live| live.engine.identity_of(run?)).flatten();
    let unknown = || {
        Error::new(
            Code::NotFound,
            format!("{} lists no member {member:?} with an identity: pass its public key", node.name()),
        )
    };
    job.item(&json!({ "public_key": hex(&public.ok_or_else(unknown)?) }))
}
