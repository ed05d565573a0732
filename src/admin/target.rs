//! The node that `slotcore dashboard` and `slotcore top` are pointed at, and the way into it.

use clap::ArgMatches;

use super::client::{Credentials, HostPort};
use super::{Failure, access, arguments, password_variable};

/// A node, and what it and the other nodes of its cluster are logged in to with.
#[derive(Clone, Debug)]
pub struct Target {
    pub address: HostPort,
    pub credentials: Credentials,
}

impl Target {
    /// Reads the arguments of `grammar::watcher`, the variables that `slotcore cluster` reads too, and the files for TLS.
    ///
    /// # Errors
    /// A user without a password, a wrong variable, or a file that cannot be used.
    pub fn read(given: &ArgMatches) -> Result<Target, Failure> {
        let mut credentials = arguments::account(given, password_variable().map_err(Failure::Failed)?)?;
        let config = access::configuration_of_variables().map_err(Failure::line)?;
        credentials.tls = access::connector(arguments::tls_options(given).as_ref(), &config).map_err(Failure::line)?;
        Ok(Target { address: arguments::one(given, "node"), credentials })
    }
}
