//! Certificates, and connection I/O with or without TLS.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection,
};
use socket2::Socket;

use super::watched::Watched;

/// HTTP/2 has no WebSockets of this kind. A server that offers both must choose this one.
const HTTP_1: &[u8] = b"http/1.1";

/// The server's certificate. Its files are read again after they have changed, because certificates are renewed while
/// programs run.
pub(crate) struct Certificate {
    chain: String,
    key: String,
    read: [Option<SystemTime>; 2],
    config: Arc<ServerConfig>,
}

impl Certificate {
    /// Reads the files. The error says which option is wrong, and why.
    pub(crate) fn read(chain: &str, key: &str) -> Result<Certificate, String> {
        let read = [changed(chain), changed(key)];
        Ok(Certificate { chain: chain.into(), key: key.into(), read, config: server(chain, key)? })
    }

    /// After an error the old certificate stays in use, and the files are read again when they change once more.
    pub(super) fn refresh(&mut self) -> Result<(), String> {
        let found = [changed(&self.chain), changed(&self.key)];
        if found != self.read {
            self.read = found;
            self.config = server(&self.chain, &self.key)?;
        }
        Ok(())
    }
}

fn changed(file: &str) -> Option<SystemTime> {
    Path::new(file).metadata().and_then(|about| about.modified()).ok()
}

fn server(chain: &str, key: &str) -> Result<Arc<ServerConfig>, String> {
    let certificates = certificates("websocket_cert", chain)?;
    let secret = PrivateKeyDer::from_pem_file(key).map_err(|e| unreadable("websocket_key", key, &e))?;
    let versions = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has ciphers for all versions");
    let config = versions.with_no_client_auth().with_single_cert(certificates, secret);
    let mut config = config.map_err(|e| format!("websocket_key = {key:?} does not match websocket_cert: {e}"))?;
    config.alpn_protocols = vec![HTTP_1.to_vec()];
    Ok(Arc::new(config))
}

/// Whom a client trusts: the authorities in the file `ca`, or those of the system if `ca` is empty.
pub(crate) fn client(ca: &str) -> Result<Arc<ClientConfig>, String> {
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
            roots.add(certificate).map_err(|e| format!("websocket_ca = {ca:?}: {e}"))?;
        }
    }
    let versions = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has ciphers for all versions");
    let mut config = versions.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![HTTP_1.to_vec()];
    Ok(Arc::new(config))
}

/// ring is in the library already, for sealing packets. rustls would prefer aws-lc-rs, which is larger than all of bruit.
#[allow(deprecated)]
fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn certificates(option: &str, file: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let found = CertificateDer::pem_file_iter(file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match found.map_err(|e| unreadable(option, file, &e))? {
        none if none.is_empty() => Err(unreadable(option, file, &pem::Error::NoItemsFound)),
        certificates => Ok(certificates),
    }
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
pub(super) struct Wire {
    pub socket: Watched,
    tls: Option<Box<Connection>>,
    is_finished: bool,
}

impl Wire {
    pub(super) fn plain(socket: Watched) -> Wire {
        Wire { socket, tls: None, is_finished: false }
    }

    pub(super) fn server(socket: Watched, certificate: &Certificate) -> io::Result<Wire> {
        let tls = ServerConnection::new(certificate.config.clone()).map_err(io::Error::other)?;
        Ok(Wire { socket, tls: Some(Box::new(tls.into())), is_finished: false })
    }

    /// `host`: the name or IP address that the certificate must be for.
    pub(super) fn client(socket: Watched, config: Arc<ClientConfig>, host: &str) -> io::Result<Wire> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let tls = ClientConnection::new(config, name).map_err(io::Error::other)?;
        Ok(Wire { socket, tls: Some(Box::new(tls.into())), is_finished: false })
    }

    /// Whether bytes wait for space in the socket.
    pub(super) fn is_full(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.wants_write())
    }

    /// Writes as much of `unsent` as possible, and removes that from it. Returns whether the socket is full.
    pub(super) fn send(&mut self, unsent: &mut Vec<u8>) -> io::Result<bool> {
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
    pub(super) fn finish(&mut self) -> bool {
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

impl Read for Wire {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return (&*self.socket).read(buf) };
        loop {
            match tls.reader().read(buf) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                // Many programs end without the alert that TLS wants. Frames have lengths, so nothing can be cut off unseen.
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

impl Write for Wire {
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
pub(super) fn cause(e: &io::Error) -> String {
    let tls = e.get_ref().and_then(|e| e.downcast_ref::<rustls::Error>());
    match tls {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "its certificate is from an unknown authority; set websocket_ca if the authority is your own".into()
        }
        Some(rustls::Error::InvalidCertificate(e)) => format!("its certificate is not accepted: {e}"),
        Some(rustls::Error::InvalidMessage(_)) => "it does not speak TLS; write ws:// if that is intended".into(),
        Some(e) => format!("TLS failed: {e}"),
        None => e.to_string(),
    }
}
