//! Who may connect at all: maxclients and protected mode, answered before a client exists.

use std::net::SocketAddr;

use super::listen::Accepted;
use crate::engine::client::Endpoint;
use crate::engine::core::Core;

pub const TOO_MANY: &str = "-ERR max number of clients reached\r\n";
pub const PROTECTED: &str = "-DENIED Redis is running in protected mode because protected mode is enabled and no password is set for the default user. In this mode connections are only accepted from the loopback interface. If you want to connect from external computers to Redis you may adopt one of the following solutions: 1) Just disable protected mode sending the command 'CONFIG SET protected-mode no' from the loopback interface by connecting to Redis from the same host the server is running, however MAKE SURE Redis is not publicly accessible from internet if you do so. Use CONFIG REWRITE to make this change permanent. 2) Alternatively you can just disable the protected mode by editing the Redis configuration file, and setting the protected mode option to 'no', and then restarting the server. 3) If you started the server manually just for testing, restart it with the '--protected-mode no' option. 4) Setup a an authentication password for the default user. NOTE: You only need to do one of the above things in order for the server to start accepting connections from the outside. In a container, every client is outside: set the variable SLOTCORE_REQUIREPASS to a password, or SLOTCORE_PROTECTED_MODE=no if only trusted hosts reach its port.\r\n";

/// Why this connection is turned away, as a whole error line; None when it is welcome.
pub fn refusal(core: &Core, accepted: &Accepted, clients_count: u32) -> Option<&'static str> {
    if clients_count >= core.view.config.maxclients {
        return Some(TOO_MANY);
    }
    let Endpoint::Tcp(peer) = &accepted.peer else { return None };
    (is_protected(core) && !is_local(peer)).then_some(PROTECTED)
}

/// Whether protected mode lets only local clients in.
pub fn is_protected(core: &Core) -> bool {
    core.view.config.protected_mode && core.view.accounts.default_user().passwords.is_none()
}

/// Whether a client has a loopback address.
pub fn is_local(peer: &SocketAddr) -> bool {
    peer.ip().to_canonical().is_loopback()
}

/// Says why and closes. A peer that does not read does not hold us up. A peer with TLS is returned if it is worth a
/// handshake to tell it why: `has_room` says that it takes no place from a client that is welcome.
pub fn refuse(accepted: Accepted, text: &'static str, has_room: bool) -> Option<Accepted> {
    if accepted.is_tls {
        return has_room.then_some(Accepted { refusal: Some(text), ..accepted });
    }
    accepted.descriptor.send_now(text.as_bytes());
    None
}
