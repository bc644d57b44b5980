//! A client for Redis' protocol RESP 2, as its specification describes it: commands are lists of strings, and many may be sent
//! before the first reply is read.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use crate::works::{LIMIT, Result};

#[derive(Debug, PartialEq)]
pub enum Reply {
    Nothing,
    Number(i64),
    Text(Vec<u8>),
    List(Vec<Reply>),
}

pub struct Connection {
    stream: BufReader<TcpStream>,
    unsent: Vec<u8>,
}

impl Reply {
    pub fn list(&self) -> Result<&[Reply]> {
        if let Reply::List(items) = self { Ok(items) } else { Err(format!("{self:?} is not a list").into()) }
    }

    pub fn item(&self, index: usize) -> Result<&Reply> {
        self.list()?.get(index).ok_or_else(|| format!("{self:?} has no item {index}").into())
    }

    pub fn text(&self) -> Result<&[u8]> {
        if let Reply::Text(text) = self { Ok(text) } else { Err(format!("{self:?} is not a string").into()) }
    }
}

impl Connection {
    pub fn new(address: &str) -> Result<Connection> {
        Connection::over(TcpStream::connect(address)?)
    }

    pub fn over(stream: TcpStream) -> Result<Connection> {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(LIMIT))?;
        Ok(Connection { stream: BufReader::new(stream), unsent: Vec::new() })
    }

    /// Adds a command to those that [`Connection::send`] sends.
    pub fn push(&mut self, words: &[&[u8]]) {
        self.unsent.extend(format!("*{}\r\n", words.len()).bytes());
        for word in words {
            self.unsent.extend(format!("${}\r\n", word.len()).bytes());
            self.unsent.extend(*word);
            self.unsent.extend(b"\r\n");
        }
    }

    pub fn send(&mut self) -> Result<()> {
        self.stream.get_mut().write_all(&self.unsent)?;
        self.unsent.clear();
        Ok(())
    }

    pub fn call(&mut self, words: &[&[u8]]) -> Result<Reply> {
        self.push(words);
        self.send()?;
        self.reply()
    }

    pub fn reply(&mut self) -> Result<Reply> {
        let mut line = String::new();
        self.stream.read_line(&mut line)?;
        let line = line.strip_suffix("\r\n").ok_or("Redis closed the connection")?;
        let (kind, rest) = line.split_at_checked(1).ok_or("Redis sent an empty line")?;
        match kind {
            "+" => Ok(Reply::Text(rest.into())),
            "-" => Err(format!("Redis refused a command: {rest}").into()),
            ":" => Ok(Reply::Number(rest.parse()?)),
            "$" | "*" if rest == "-1" => Ok(Reply::Nothing),
            "$" => {
                let mut text = vec![0; rest.parse::<usize>()? + 2];
                self.stream.read_exact(&mut text)?;
                text.truncate(text.len() - 2);
                Ok(Reply::Text(text))
            }
            "*" => Ok(Reply::List((0..rest.parse()?).map(|_| self.reply()).collect::<Result<_>>()?)),
            _ => Err(format!("Redis sent an unknown reply: {line}").into()),
        }
    }
}
