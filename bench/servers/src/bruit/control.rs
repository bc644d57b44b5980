//! The connection over which the measuring process directs a member.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::workloads::{Result, eventually};

/// The first message of a connection. The comments give the requests that follow, and their replies.
#[derive(Clone, Copy, Deserialize, Serialize)]
pub enum Role {
    /// No requests. The member is ready once all members have the map and the counter open.
    OpenCollections,
    /// A worker: a duration → a tally. So are the next two.
    Put,
    Add,
    Lock,
    /// `()` → the counter.
    Sum,
    /// A range of numbers → the time before each value was written.
    Write,
    /// The same range → the time at which a watch reported each value.
    Watch,
    Log(LogRole),
}

#[derive(Clone, Copy, Deserialize, Serialize)]
pub enum LogRole {
    /// Like [`Role::OpenCollections`].
    Open,
    /// A worker that appends batches of this size.
    Append(u64),
    /// A number → the time before its event was appended.
    Publish,
    /// A number → the time at which a reader got its event.
    Read,
    /// A range of jobs → `()`, once a majority has them.
    Produce,
    /// `()` → the numbers of acknowledged jobs.
    Pull,
    /// `()` → the lag of each consumer group.
    Lag,
}

pub struct Control(BufReader<TcpStream>);

impl Control {
    pub fn over(stream: TcpStream) -> Result<Control> {
        stream.set_nodelay(true)?;
        Ok(Control(BufReader::new(stream)))
    }

    /// The member sends `()` when it is ready.
    pub fn begin(address: &str, role: Role) -> Result<Control> {
        let mut control = eventually(|| Control::over(TcpStream::connect(address)?))?;
        control.send(&role).map(|()| control)
    }

    pub fn send(&mut self, message: &impl Serialize) -> Result<()> {
        let body = postcard::to_vec(message)?;
        let length = u32::try_from(body.len())?.to_le_bytes();
        Ok(self.0.get_mut().write_all(&[&length[..], &body].concat())?)
    }

    pub fn receive<T: DeserializeOwned>(&mut self) -> Result<T> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length).map_err(|_| "a member failed; see its log in build/servers")?;
        let mut body = vec![0; u32::from_le_bytes(length) as usize];
        self.0.read_exact(&mut body)?;
        Ok(postcard::from_bytes(&body)?)
    }

    pub fn call<T: DeserializeOwned>(&mut self, request: &impl Serialize) -> Result<T> {
        self.send(request)?;
        self.receive()
    }

    /// Reports readiness, and answers requests until the connection closes.
    pub fn serve<T: DeserializeOwned, U: Serialize>(mut self, mut answer: impl FnMut(T) -> Result<U>) -> Result<()> {
        self.send(&())?;
        while let Ok(request) = self.receive() {
            self.send(&answer(request)?)?;
        }
        Ok(())
    }
}
