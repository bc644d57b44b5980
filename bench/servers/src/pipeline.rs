//! A TCP connection that batches pipelined requests into one system call, as the servers' own clients do.

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;

use crate::works::LIMIT;

pub struct Pipeline {
    stream: BufReader<TcpStream>,
    unsent: Vec<u8>,
}

impl Pipeline {
    pub fn connect(address: &str) -> io::Result<Pipeline> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(LIMIT))?;
        Ok(Pipeline { stream: BufReader::new(stream), unsent: Vec::new() })
    }

    /// Queues data. It is sent before the next read that could block.
    pub fn queue(&mut self, data: &[u8]) {
        self.unsent.extend(data);
    }

    pub fn read_exact(&mut self, data: &mut [u8]) -> io::Result<()> {
        if self.stream.buffer().len() < data.len() {
            self.stream.get_mut().write_all(&self.unsent)?;
            self.unsent.clear();
        }
        self.stream.read_exact(data)
    }
}
