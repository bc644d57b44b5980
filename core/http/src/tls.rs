//! Certificates, and connection I/O with or without TLS.

use std::fs::File;
use std::io::{self, Read, Write};
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{
    AlertDescription as Alert, CertificateError, ClientConfig, ClientConnection, Connection, RootCertStore,
    ServerConfig, ServerConnection,
};
use socket2::Socket;
use zeroize::Zeroizing;

use bruit_base::time::Wall;
use bruit_os::anchor::Anchor;

/// The maximum size of a PEM file. Not derived: many times a system's whole trust store.
const PEM_MAX: u64 = 4 << 20;

/// HTTP/2 has no WebSockets of this kind. A server that offers both must choose this one.
const HTTP_1: &[u8] = b"http/1.1";

/// The server's certificate. Its files are read again after they have changed, because certificates are renewed while
/// programs run.
pub struct Certificate {
    /// The listener's option, which is the prefix of those for the files.
    listener: &'static str,
    /// The chain and the key.
    files: [Anchor; 2],
    read: [Option<Version>; 2],
    config: Arc<ServerConfig>,
}

/// A file's modification time, size and inode.
type Version = (SystemTime, u64, bruit_os::file::FileId);

impl Certificate {
    /// Reads the files. The error says which option is wrong, and why.
    pub fn read(listener: &'static str, chain: &str, key: &str) -> Result<Certificate, String> {
        let read = [version(chain), version(key)];
        Ok(Certificate { listener, files: [chain, key].map(Anchor::new), read, config: server(listener, chain, key)? })
    }

    /// After an error the old certificate stays in use, and the files are read again when they change once more.
    pub fn refresh(&mut self) -> Result<(), String> {
        let [chain, key] = self.files.each_ref().map(current_path);
        let found = [version(&chain), version(&key)];
        if found != self.read {
            self.read = found;
            self.config = server(self.listener, &chain, &key)
                .map_err(|why| format!("{why}; the old certificate stays in use"))?;
        }
        Ok(())
    }
}

/// The start and the end of the validity of the first certificate in a PEM file. The listener reports a file that
/// cannot be read.
pub fn validity(file: &Path) -> Option<(Wall, Wall)> {
    crate::x509::validity(certificates("", file.to_str().filter(|_| file.is_file())?).ok()?.first()?)
}

pub fn current_path(file: &Anchor) -> String {
    file.resolve_or_name().to_string_lossy().into()
}

fn version(file: &str) -> Option<Version> {
    let about = Path::new(file).metadata().ok()?;
    Some((about.modified().ok()?, about.len(), bruit_os::file::id_at(file.as_ref()).ok()?))
}

fn server(listener: &str, chain: &str, key: &str) -> Result<Arc<ServerConfig>, String> {
    let certificates = certificates(&format!("{listener}_cert"), chain)?;
    let secret = read_pem(key).and_then(|pem| PrivateKeyDer::from_pem_slice(&pem));
    let secret = secret.map_err(|e| unreadable(&format!("{listener}_key"), key, &e))?;
    let versions = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has ciphers for all versions");
    let config = versions.with_no_client_auth().with_single_cert(certificates, secret);
    let mut config = config.map_err(|e| match e {
        rustls::Error::InvalidCertificate(e) => format!("{listener}_cert = {chain:?}: the certificate {}", flaw(&e)),
        rustls::Error::InconsistentKeys(_) => format!("{listener}_key = {key:?} does not match {listener}_cert"),
        e => format!("{listener}_key = {key:?} does not match {listener}_cert: {}", in_words(&e)),
    })?;
    config.alpn_protocols = vec![HTTP_1.to_vec()];
    Ok(Arc::new(config))
}

/// Whom a client trusts: the authorities in the file `ca`, or those of the system if `ca` is empty.
pub fn client(ca: &str) -> Result<Arc<ClientConfig>, String> {
    let mut roots = RootCertStore::empty();
    if ca.is_empty() {
        let found = rustls_native_certs::load_native_certs();
        // Some systems have certificates that rustls cannot read. The others are good all the same.
        roots.add_parsable_certificates(found.certs);
        if roots.is_empty() {
            return Err("this system has no CA certificates: install ca-certificates, or set websocket_ca".into());
        }
    } else {
        for certificate in certificates("websocket_ca", ca)? {
            roots.add(certificate).map_err(|e| format!("websocket_ca = {ca:?}: {}", in_words(&e)))?;
        }
    }
    let versions = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has ciphers for all versions");
    let mut config = versions.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![HTTP_1.to_vec()];
    Ok(Arc::new(config))
}

/// ring is in the library already, for sealing packets. rustls would prefer aws-lc-rs, which is larger than all of
/// bruit.
#[allow(deprecated)]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn certificates(option: &str, file: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let found = read_pem(file).and_then(|pem| CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>());
    match found.map_err(|e| unreadable(option, file, &e))? {
        none if none.is_empty() => Err(unreadable(option, file, &pem::Error::NoItemsFound)),
        certificates => Ok(certificates),
    }
}

fn read_pem(file: &str) -> Result<Zeroizing<Vec<u8>>, pem::Error> {
    let mut bytes = Zeroizing::new(Vec::new());
    let len = File::open(file).and_then(|file| file.take(PEM_MAX + 1).read_to_end(&mut bytes));
    if len.map_err(pem::Error::Io)? as u64 > PEM_MAX {
        return Err(pem::Error::Io(io::Error::other(format!("larger than {} MiB", PEM_MAX >> 20))));
    }
    Ok(bytes)
}

fn unreadable(option: &str, file: &str, e: &pem::Error) -> String {
    let why = match e {
        pem::Error::Io(e) => e.to_string(),
        pem::Error::NoItemsFound => "the file contains none; expected a file in PEM format".into(),
        // The parser's errors quote the file.
        _ => "the file is malformed; expected a file in PEM format".into(),
    };
    format!("{option} = {file:?}: {why}")
}

/// A connected socket, perhaps with TLS. SIGPIPE is blocked on the thread that uses it.
pub struct Wire<S> {
    pub socket: S,
    tls: Option<Box<Connection>>,
    is_finished: bool,
}

impl<S: Deref<Target = Socket>> Wire<S> {
    pub fn plain(socket: S) -> Self {
        Wire { socket, tls: None, is_finished: false }
    }

    pub fn server(socket: S, certificate: &Certificate) -> io::Result<Self> {
        let tls = ServerConnection::new(certificate.config.clone()).map_err(io::Error::other)?;
        Ok(Wire { socket, tls: Some(Box::new(tls.into())), is_finished: false })
    }

    /// `host`: the name or IP address that the certificate must be for.
    pub fn client(socket: S, config: Arc<ClientConfig>, host: &str) -> io::Result<Self> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
        Ok(Wire { socket, tls: Some(Box::new(tls.into())), is_finished: false })
    }

    /// Whether bytes wait for space in the socket.
    pub fn is_full(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Writes as much of `unsent` as possible, and removes that from it. Returns whether the socket is full.
    pub fn send(&mut self, unsent: &mut Vec<u8>) -> io::Result<bool> {
        let result = loop {
            match if unsent.is_empty() { Ok(0) } else { self.write(unsent) } {
                // During its handshake, TLS takes only what it can buffer.
                Ok(0) => break self.flush(),
                Ok(n) => drop(unsent.drain(..n)),
                Err(e) => break Err(e),
            }
        };
        match result {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => Ok(true),
            result => result.map(|()| false),
        }
    }

    /// Tells the other side that nothing more will come. Returns false if it knows already.
    pub fn finish(&mut self) -> bool {
        if std::mem::replace(&mut self.is_finished, true) {
            return false;
        }
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
        }
        // The other side may be gone already.
        let _ = self.flush();
        let _ = self.socket.shutdown(std::net::Shutdown::Write);
        true
    }
}

impl<S: Deref<Target = Socket>> Read for Wire<S> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return (&*self.socket).read(buf) };
        loop {
            match tls.reader().read(buf) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                // Many programs end without the alert that TLS wants. Frames have lengths, so nothing can be cut off
                // unseen.
                Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(0),
                done => return done,
            }
            tls.read_tls(&mut &*self.socket)?;
            let read = tls.process_new_packets();
            // These bytes may have asked for an answer, and an error is reported to the other side.
            let written = write_out(tls, &self.socket);
            read.map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e))?;
            match written {
                Err(e) if e.kind() != io::ErrorKind::WouldBlock => return Err(e),
                _ => {}
            }
        }
    }
}

impl<S: Deref<Target = Socket>> Write for Wire<S> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return (&*self.socket).write(buf) };
        let mut taken = tls.writer().write(buf)?;
        if taken == 0 && !buf.is_empty() {
            write_out(tls, &self.socket)?;
            taken = tls.writer().write(buf)?;
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.tls.as_mut().map_or(Ok(()), |tls| write_out(tls, &self.socket))
    }
}

fn write_out(tls: &mut Connection, socket: &Socket) -> io::Result<()> {
    while tls.wants_write() {
        tls.write_tls(&mut &*socket)?;
    }
    Ok(())
}

/// Why a connection failed, in plain words.
pub fn cause(e: &io::Error) -> String {
    let tls = e.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>());
    match tls {
        Some(rustls::Error::InvalidCertificate(e)) => format!("its certificate {}", flaw(e)),
        Some(rustls::Error::AlertReceived(Alert::CertificateRequired)) => "it requires a client certificate, which bruit cannot send".into(),
        Some(rustls::Error::AlertReceived(Alert::UnrecognisedName)) => "it serves no such host name; check the URL".into(),
        Some(rustls::Error::AlertReceived(Alert::NoApplicationProtocol)) => "it does not offer HTTP/1.1; enable that there".into(),
        Some(rustls::Error::AlertReceived(Alert::ProtocolVersion | Alert::HandshakeFailure) | rustls::Error::PeerIncompatible(_)) => {
            "the TLS handshake was refused; the server needs TLS 1.2 or 1.3 with a modern cipher, and no client certificate".into()
        }
        Some(rustls::Error::InvalidMessage(_)) => "it does not speak TLS; write ws:// if that is intended".into(),
        Some(e) => format!("TLS failed: {}", in_words(e)),
        None => e.to_string(),
    }
}

fn flaw(e: &CertificateError) -> String {
    use CertificateError::*;
    // rustls passes some errors on only under their names.
    let is = |name| e.to_string().contains(name);
    let text = match e {
        UnknownIssuer => "is from an unknown authority; set websocket_ca if the authority is your own",
        BadSignature => "is not signed by the authority that it names; check whether websocket_ca is outdated",
        Expired | ExpiredContext { .. } => "has expired; renew it, or check this machine's clock",
        NotValidYet | NotValidYetContext { .. } => "is not valid yet; check this machine's clock",
        NotValidForName => "is not accepted: its subjectAltName must list the URL's host",
        NotValidForNameContext { expected, presented } => {
            let names = presented.iter().map(|name| name.rsplit('(').next().unwrap_or(name).trim_matches(['"', ')']));
            let (names, host) = (Vec::from_iter(names.take(4)).join(", "), expected.to_str());
            return format!("is not accepted: its subjectAltName must list the URL's host {host}, and has [{names}]");
        }
        _ if is("CaUsedAsEndEntity") => {
            "is marked as an authority; create it with `openssl req -addext basicConstraints=critical,CA:FALSE`"
        }
        _ if is("EndEntityUsedAsCa") => {
            "is signed by one that is not an authority; the issuer needs basicConstraints=CA:TRUE"
        }
        _ if is("UnsupportedCertVersion") => "has X.509 version 1; create it with a subjectAltName extension",
        _ if is("UnsupportedSignatureAlgorithm") => {
            "has an unsupported signature; use SHA-256 or stronger with RSA or ECDSA"
        }
        _ => return format!("is not accepted: {}", in_words(e)),
    };
    text.into()
}

/// rustls displays many errors as the names of their variants, such as `Other(OtherError(BadDer))`. This keeps the
/// innermost name, as words.
fn in_words(e: &impl ToString) -> String {
    let text = e.to_string();
    let (start, last) = text.split_at(text.rfind(": ").map_or(0, |at| at + 2));
    if !last.starts_with(|c: char| c.is_ascii_uppercase()) || last.contains(' ') {
        return text;
    }
    let name = last.trim_end_matches(')').rsplit('(').next().unwrap_or(last);
    let mut words = String::from(start);
    for c in name.chars() {
        words.extend((c.is_ascii_uppercase() && words.len() > start.len()).then_some(' '));
        words.push(c.to_ascii_lowercase());
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_rustls_are_put_in_words() {
        let cause = |e: rustls::Error| cause(&io::Error::other(e));
        let alert = cause(rustls::Error::AlertReceived(Alert::InternalError));
        assert_eq!(alert, "TLS failed: received fatal alert: internal error");
        let (expected, presented) = ("a.test".try_into().unwrap(), vec![r#"DnsName("b.test")"#.into()]);
        let name = cause(CertificateError::NotValidForNameContext { expected, presented }.into());
        assert!(name.ends_with("host a.test, and has [b.test]"), "{name}");
    }

    #[test]
    fn the_validity_of_the_sample_certificate_is_read() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/samples/certificates/cert.pem");
        // A UTCTime and a GeneralizedTime.
        assert_eq!(validity(file.as_ref()), Some((Wall(1_797_793_155_000), Wall(4_951_393_155_000))));
    }
}
