//! Applies the rights of users (`accounts`) to the clients of a core, and reports what they refuse.
//!
//! A request is judged by the gate, and again where it runs later: at EXEC, in a script, after a wait. Core 0 changes users by a
//! state update, so all cores have a change before its reply leaves.

use super::accounts::log::{Reason, Refusal, RefusalContext};
use super::accounts::rights::{Denial, Request};
use super::accounts::{UserChanges, UserId};
use super::call::{Call, Caller};
use super::client::{Client, CloseReason};
use super::core::{Core, Effect, StateUpdate};
use super::error::CommandError;
use super::subscriptions::Kind;
use crate::acl::User;
use crate::base::client_ref::ClientRef;

/// Changes users on every core (core 0 only). `caller` is the client that asks for it.
///
/// # Errors
/// The node has used up the ids for new users. Nothing is changed.
pub fn change(core: &mut Core, users: Vec<(Vec<u8>, Option<User>)>, caller: ClientRef) -> Result<(), CommandError> {
    let changes = core.view.accounts.prepare(users)?;
    apply(core, changes.clone(), caller);
    core.effects.push(Effect::Publish(StateUpdate::Users(changes, caller)));
    Ok(())
}

/// Takes over a change, unless this core has it already. Closes the clients of deleted users, and subscribers of channels
/// that they may no longer use. `caller` still gets its reply.
pub(super) fn apply(core: &mut Core, changes: UserChanges, caller: ClientRef) {
    let Some(changed) = core.view.change_users(changes) else { return };
    let lost = core.clients.iter().filter(|(_, client)| changed.contains(&client.user) && must_leave(core, client));
    let close = |(_, client): (usize, &Client)| Effect::Close {
        index: client.index,
        reason: if client.id == caller.id { CloseReason::AfterReply } else { CloseReason::Killed },
    };
    let closes: Vec<Effect> = lost.map(close).collect();
    core.effects.extend(closes);
}

/// Whether a client's user is gone, or may not use a channel that the client has subscribed to.
fn must_leave(core: &Core, client: &Client) -> bool {
    let rights = &core.view.accounts.get(client.user).rights;
    let has_forbidden = |kind| {
        let names = core.clients.subscriptions.names_of(kind, client.id);
        names.iter().any(|name| !rights.allows_channel(name, kind == Kind::Pattern))
    };
    !core.view.accounts.exists(client.user)
        || [Kind::Channel, Kind::Pattern, Kind::Shard].into_iter().any(has_forbidden)
}

/// Judges a request of a user, and reports a refusal to the log.
///
/// # Errors
/// Why the user may not run it.
#[inline]
pub fn admit(core: &mut Core, caller: &Caller, request: &Request<'_>, place: RefusalContext) -> Result<(), Denial> {
    let Caller { user, client, .. } = *caller;
    if core.view.accounts.trusts(user) {
        return Ok(());
    }
    let verdict = core.view.accounts.get(user).rights.check(request);
    verdict.inspect_err(|denial| report_denial(core, user, client, request, *denial, place))
}

/// Judges a request that has passed the gate and has waited since. Its user may have changed meanwhile.
///
/// # Errors
/// The reply to the request.
pub fn admit_again(core: &mut Core, call: &Call<'_>) -> Result<(), CommandError> {
    let request = Request::new(call.command, call.args, call.caller.db, &core.view.config);
    let verdict = admit(core, &call.caller, &request, RefusalContext::Alone);
    verdict.map_err(|denial| denial.error(&core.view.accounts.get(call.caller.user).name, &request))
}

/// Counts and logs a request that was refused.
#[cold]
pub fn report_denial(
    core: &mut Core,
    user: UserId,
    client: ClientRef,
    request: &Request<'_>,
    denial: Denial,
    place: RefusalContext,
) {
    let (username, object) = (core.view.accounts.get(user).name.clone(), denial.object(request).to_vec());
    report(core, client, Refusal { reason: denial.reason(), place, object, username });
}

/// Counts and logs a request that was refused for keys which it does not name. `object` describes these keys.
#[cold]
pub fn report_keys(core: &mut Core, user: UserId, caller: &Caller, object: Vec<u8>) {
    let place = if caller.must_not_wait { RefusalContext::Transaction } else { RefusalContext::Alone };
    let username = core.view.accounts.get(user).name.clone();
    report(core, caller.client, Refusal { reason: Reason::Key, place, object, username });
}

/// Logs a new client in as the first user that is on among the `names` of its verified certificate. If there is none, the
/// client goes on like one without a certificate.
pub fn log_in_by_certificate(core: &mut Core, index: u32, names: &[Vec<u8>]) {
    let accounts = &core.view.accounts;
    let user = names.iter().filter_map(|name| accounts.find(name)).find(|user| accounts.get(*user).user.is_on);
    let client = &mut core.clients[index as usize];
    match (user, names.first()) {
        (Some(user), _) => (client.user, client.authenticated) = (user, true),
        (None, Some(name)) => {
            let client = client.caller(core.view.id).client;
            report_login(core, client, Reason::Certificate, name, b"", RefusalContext::Alone);
        }
        (None, None) => {}
    }
}

/// Counts and logs a login that has failed. `object` is the command as the client wrote it.
#[cold]
pub fn report_login(
    core: &mut Core,
    client: ClientRef,
    reason: Reason,
    username: &[u8],
    object: &[u8],
    place: RefusalContext,
) {
    report(core, client, Refusal { reason, place, object: object.to_vec(), username: username.to_vec() });
}

fn report(core: &mut Core, client: ClientRef, refusal: Refusal) {
    core.stats.access_denied[refusal.reason as usize] += 1;
    core.effects.push(Effect::Refused { client, refusal: Box::new(refusal) });
}
