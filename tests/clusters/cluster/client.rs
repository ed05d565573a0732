//! A blocking connection to one node. Commands are lines of text; replies compare with their short text form.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use super::reply::{self, Value};

pub struct Client {
    stream: TcpStream,
    /// Bytes of replies that were received, but not yet returned.
    input: Vec<u8>,
}

impl Client {
    /// `timeout` limits the connect, and each later read or write.
    pub fn connect(address: SocketAddr, timeout: Duration) -> io::Result<Client> {
        let client = Client { stream: TcpStream::connect_timeout(&address, timeout)?, input: Vec::new() };
        client.set_timeout(timeout)?;
        Ok(client)
    }

    pub fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.stream.set_read_timeout(Some(timeout))?;
        self.stream.set_write_timeout(Some(timeout))
    }

    /// Sends the commands as one pipeline. [`words`] splits each into its arguments.
    pub fn send(&mut self, commands: &[impl AsRef<str>]) -> io::Result<()> {
        let mut bytes = Vec::new();
        for command in commands {
            let arguments = words(command.as_ref());
            write!(bytes, "*{}\r\n", arguments.len())?;
            arguments.iter().try_for_each(|argument| write!(bytes, "${}\r\n{argument}\r\n", argument.len()))?;
        }
        self.stream.write_all(&bytes)
    }

    /// The next reply.
    ///
    /// # Errors
    /// `TimedOut`, after which the call may be repeated, or the end of the connection.
    ///
    /// # Panics
    /// The node sends bytes that are not RESP.
    pub fn receive(&mut self) -> io::Result<Value> {
        let mut chunk = [0; 16 << 10];
        loop {
            if let Some((value, length)) = reply::parse(&self.input).expect("a node sends RESP") {
                self.input.drain(..length);
                return Ok(value);
            }
            match self.stream.read(&mut chunk) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(length) => self.input.extend_from_slice(&chunk[..length]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(ErrorKind::TimedOut.into()),
                Err(error) => return Err(error),
            }
        }
    }

    pub fn try_ask(&mut self, command: &str) -> io::Result<Value> {
        self.send(&[command])?;
        self.receive()
    }

    /// # Panics
    /// No reply comes.
    pub fn ask(&mut self, command: &str) -> Value {
        self.try_ask(command).unwrap_or_else(|error| panic!("no reply to {command}: {error}"))
    }

    /// The replies to one pipeline.
    ///
    /// # Panics
    /// One does not come.
    pub fn ask_all(&mut self, commands: &[impl AsRef<str>]) -> Vec<Value> {
        self.send(commands).expect("the node takes the pipeline");
        let mut receive = |command| self.receive().unwrap_or_else(|error| panic!("no reply to {command}: {error}"));
        commands.iter().map(|command| receive(command.as_ref())).collect()
    }
}

/// Splits a line at spaces. Text between double quotes is one word, and may be empty.
pub fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (index, part) in line.split('"').enumerate() {
        match index % 2 {
            0 => words.extend(part.split_ascii_whitespace().map(str::to_owned)),
            _ => words.push(part.to_owned()),
        }
    }
    words
}

/// For `assert_eq!(node.ask("INCR a"), ":1")`. The module `reply` describes the text form.
impl PartialEq<&str> for Value {
    fn eq(&self, text: &&str) -> bool {
        self.to_string().as_str() == *text
    }
}
