//! How the tools get into a node when the command line does not say it: with the TLS files and the accounts of a
//! node's configuration, or of the variables that a node would read.

use super::client::Credentials;
use crate::acl::User;
use crate::config::{self, Config, Environment, Sources};
use crate::tls::{Connector, ConnectorOptions};

/// The beginnings of the variables that tell a tool beside the nodes how to reach them.
const VARIABLES: [&str; 6] = [
    "SLOTCORE_TLS_",
    "SLOTCORE_PORT",
    "SLOTCORE_MASTERUSER",
    "SLOTCORE_MASTERAUTH",
    "SLOTCORE_PRIMARYUSER",
    "SLOTCORE_PRIMARYAUTH",
];

/// The configuration that `VARIABLES` amount to.
///
/// # Errors
/// One line: a variable is wrong. To go on would mean to send a password without the TLS that was asked for.
pub fn configuration_of_variables() -> Result<Config, String> {
    let is_wanted = |name: &[u8]| VARIABLES.iter().any(|start| name.starts_with(start.as_bytes()));
    let environment = Environment::read(config::process_variables().filter(|(name, _)| is_wanted(name)))?;
    let loaded = config::load(Sources { environment: &environment.variables, ..Sources::default() });
    loaded.map(|loaded| loaded.config).map_err(|error| {
        format!("{} is wrong: {}", error.file.as_deref().unwrap_or("a SLOTCORE_ variable"), error.reason)
    })
}

/// Whether nodes with this configuration are reached with TLS: their cluster uses it, or they have no other port.
pub fn needs_tls(config: &Config) -> bool {
    config.tls_cluster || config.port == 0 && config.tls_port != 0
}

/// The TLS for a node that is named by its address; `None` for none. `given` is what the command line says, if it has
/// `--tls`. Without more than that word, the files of `config` count, if it has any.
///
/// # Errors
/// One line: a file cannot be used.
pub fn connector(given: Option<&ConnectorOptions>, config: &Config) -> Result<Option<Connector>, String> {
    let has_ca = !config.tls_ca_cert_file.is_empty() || !config.tls_ca_cert_dir.is_empty();
    let connector = match given {
        Some(options) if *options != ConnectorOptions::default() || !has_ca => Connector::load(options),
        None if !needs_tls(config) => return Ok(None),
        _ => Connector::of_node(config, true),
    };
    connector.map(Some).map_err(|error| error.reason)
}

/// `masteruser` and `masterauth`, if both are set.
pub fn replication_account(config: &Config) -> Option<(Vec<u8>, Vec<u8>)> {
    let is_set = !config.masteruser.is_empty() && !config.masterauth.is_empty();
    is_set.then(|| (config.masteruser.clone(), config.masterauth.clone()))
}

/// How a node with this configuration is logged in to: with the password of the default user, and else as `masteruser`.
/// Not as `masteruser` where the default user is open and may run all commands, since that one may have fewer rights.
pub fn accounts(config: &Config) -> Credentials {
    let is_restricted = |user: &User| !user.root.allows_all_at_first;
    if let Some(spare) = replication_account(config).filter(|_| config.default_user.as_ref().is_some_and(is_restricted))
    {
        return Credentials { spare: Some(spare), ..Credentials::default() };
    }
    Credentials {
        password: Some(config.requirepass.clone()).filter(|password| !password.is_empty()),
        spare: replication_account(config).filter(|_| config.asks_password()),
        ..Credentials::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::tests::Folder;

    #[test]
    fn tls_is_used_when_it_is_asked_for_or_the_nodes_need_it() {
        let folder = Folder::new("access");
        let files = folder.config("node", "ca");
        let uses_tls = |given, config: Config| connector(given, &config).unwrap().is_some();
        assert!(!uses_tls(None, Config { tls_port: 6380, ..files.clone() }));
        assert!(uses_tls(None, Config { tls_port: 6380, port: 0, ..files.clone() }));
        assert!(uses_tls(None, Config { tls_cluster: true, ..files.clone() }));
        let (bare, lost) =
            (ConnectorOptions::default(), ConnectorOptions { cacert: "lost".into(), ..Default::default() });
        assert!(uses_tls(Some(&bare), files.clone()));
        assert!(connector(Some(&lost), &files).unwrap_err().contains("lost"));
    }

    #[test]
    fn masteruser_is_a_spare_only_where_a_password_is_asked_for() {
        let open = Config { masteruser: b"copy".to_vec(), masterauth: b"word".to_vec(), ..Config::default() };
        assert_eq!(accounts(&open), Credentials::default());
        let closed = accounts(&Config { requirepass: b"other".to_vec(), ..open });
        assert_eq!(closed.password.as_deref(), Some(b"other".as_slice()));
        assert_eq!(closed.spare, Some((b"copy".to_vec(), b"word".to_vec())));
    }
}
