//! Sends one DNS query to one server over UDP, and repeats it over TCP if the response is truncated.
//!
//! Each query has its own port and a random id, and a response counts only if it repeats the id and the question.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer};

const HEADER_LENGTH: usize = 12;

pub(crate) type Records = Vec<RData<'static>>;

/// A query that was sent.
pub(crate) struct Query {
    socket: UdpSocket,
    message: Vec<u8>,
    kind: TYPE,
}

impl Query {
    pub(crate) fn send(server: SocketAddr, name: &str, kind: TYPE) -> io::Result<Self> {
        if name.len() > 253
            || name.contains('\\')
            || !name.split('.').all(|label| (1..=63).contains(&label.len()))
        {
            return Err(io::Error::new(io::ErrorKind::NotFound, "no such host"));
        }
        let mut packet = Packet::new_query(rand::random());
        packet.set_flags(PacketFlag::RECURSION_DESIRED);
        packet.questions.push(Question::new(Name::new_unchecked(name), kind.into(), CLASS::IN.into(), false));
        let message = packet.build_bytes_vec().map_err(io::Error::other)?;
        let any: IpAddr =
            if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(server)?;
        socket.send(&message)?;
        Ok(Self { socket, message, kind })
    }

    /// Waits for the records of the requested type. The result is empty if the server knows that none exist.
    pub(crate) fn receive(&self, deadline: Instant) -> io::Result<Records> {
        let mut response = self.receive_udp(deadline)?;
        if has_flag(&response, PacketFlag::TRUNCATION) {
            response = self.repeat_over_tcp(deadline)?;
        }
        let packet = Packet::parse(&response).ok().filter(|packet| {
            self.matches(&response) && matches!(packet.rcode(), RCODE::NoError | RCODE::NameError)
        });
        let answers = packet.ok_or_else(|| io::Error::other("server misbehaving"))?.answers;
        let records = answers.into_iter().map(|record| record.rdata.into_owned());
        Ok(records.filter(|record| record.type_code() == self.kind).collect())
    }

    fn receive_udp(&self, deadline: Instant) -> io::Result<Vec<u8>> {
        let mut buffer = [0; 4096];
        loop {
            // Reads once even after the deadline: the response may have arrived while another query timed out.
            self.socket.set_read_timeout(Some(remaining(deadline).unwrap_or(Duration::from_millis(1))))?;
            match self.socket.recv(&mut buffer) {
                Ok(length) if self.matches(&buffer[..length]) => return Ok(buffer[..length].to_vec()),
                Err(error) if !is_retryable(&error) => return Err(error),
                _ => remaining(deadline)?,
            };
        }
    }

    fn repeat_over_tcp(&self, deadline: Instant) -> io::Result<Vec<u8>> {
        let mut stream = TcpStream::connect_timeout(&self.socket.peer_addr()?, remaining(deadline)?)?;
        let length = u16::try_from(self.message.len()).map_err(io::Error::other)?;
        stream.write_all(&[&length.to_be_bytes(), &self.message[..]].concat())?;
        let mut length = [0; 2];
        read_exact(&mut stream, &mut length, deadline)?;
        let mut response = vec![0; usize::from(u16::from_be_bytes(length))];
        read_exact(&mut stream, &mut response, deadline)?;
        Ok(response)
    }

    fn matches(&self, response: &[u8]) -> bool {
        let Some((header, rest)) = response.split_at_checked(HEADER_LENGTH) else { return false };
        let question = &self.message[HEADER_LENGTH..];
        // Some servers report an error with a bare header.
        let same_question =
            rest.is_empty() || rest.get(..question.len()).is_some_and(|it| it.eq_ignore_ascii_case(question));
        header[..2] == self.message[..2] && has_flag(header, PacketFlag::RESPONSE) && same_question
    }
}

fn has_flag(message: &[u8], flag: PacketFlag) -> bool {
    header_buffer::has_flags(message, flag).unwrap_or(false)
}

fn read_exact(stream: &mut TcpStream, mut buffer: &mut [u8], deadline: Instant) -> io::Result<()> {
    while !buffer.is_empty() {
        stream.set_read_timeout(Some(remaining(deadline)?))?;
        match stream.read(buffer) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => buffer = &mut buffer[count..],
            Err(error) if is_retryable(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn is_retryable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

fn remaining(deadline: Instant) -> io::Result<Duration> {
    deadline.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()).ok_or_else(timed_out)
}

pub(crate) fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "i/o timeout")
}
