//! FAILOVER in a failover group, where the new primary is elected.

use crate::base::number::parse_i64;
use crate::cluster::machine::{FailoverKind, FailoverRefusal, Machine, Now};
use crate::engine::arguments::is_word;
use crate::engine::context::FirstContext;
use crate::engine::error::{CommandError, not_saved};
use crate::engine::spec::CommandResult;
use crate::resp::Args;

const FORMS: &str = "ERR In a failover group, use FAILOVER [TO host port], FAILOVER FORCE [ACCEPT-DATA-LOSS], or \
                     FAILOVER TAKEOVER ACCEPT-DATA-LOSS";

/// FAILOVER [TO host port] on any member. FAILOVER <FORCE | TAKEOVER> [ACCEPT-DATA-LOSS] on the one that must lead.
pub(super) fn failover(cx: &mut FirstContext<'_>, args: &Args<'_>) -> CommandResult {
    let words: Vec<&[u8]> = args.iter().skip(1).collect();
    let kind_of = |word| match () {
        () if is_word(word, "FORCE") => Ok(FailoverKind::Force),
        () if is_word(word, "TAKEOVER") => Ok(FailoverKind::Takeover),
        () => Err(CommandError::text_static(FORMS)),
    };
    let outcome = match words[..] {
        [] => order(cx, |machine, now| machine.order_failover(now, None))?.map_err(|refusal| refusal.error()),
        [word, host, port] if is_word(word, "TO") => {
            let (host, port) = (String::from_utf8_lossy(host), parse_i64(port).ok_or(CommandError::NotAnInteger)?);
            let outcome = order(cx, |machine, now| machine.order_failover(now, Some((&host, port))))?;
            outcome.map_err(|refusal| refusal.error())
        }
        [word] => {
            let kind = kind_of(word)?;
            order(cx, |machine, now| machine.fail_over(now, kind))?.map_err(text_of)
        }
        [word, loss] if is_word(loss, "ACCEPT-DATA-LOSS") => {
            let kind = kind_of(word)?;
            order(cx, |machine, now| machine.fail_over_with_loss(now, kind))?.map_err(text_of)
        }
        _ => Err(FORMS),
    };
    outcome.map_err(CommandError::text_static)?;
    cx.reply.ok();
    Ok(())
}

/// Has an order carried out, and saved in nodes.conf.
fn order<T>(cx: &mut FirstContext<'_>, order: impl FnOnce(&mut Machine, Now) -> T) -> Result<T, CommandError> {
    let clock = cx.core.clock;
    let group = cx.core.node_mut().membership().ok_or(CommandError::ClusterDisabled)?;
    let (outcome, step) = group.order_to_begin(&clock, order).map_err(|error| not_saved(&error))?;
    cx.core.take_step(step);
    Ok(outcome)
}

fn text_of(refusal: FailoverRefusal) -> &'static str {
    match refusal {
        FailoverRefusal::Primary => "ERR You should send FAILOVER FORCE to a replica",
        FailoverRefusal::NoDataMember => "ERR This node is a witness, or has not joined its group",
        FailoverRefusal::PrimaryUnknown => "ERR I'm a replica but my master is unknown to me",
        FailoverRefusal::PrimaryDown => "ERR Master is down or failed, please use FAILOVER FORCE",
        FailoverRefusal::NotInSync => {
            "ERR This replica is no member of the in-sync set, so it may lack acknowledged writes. To lose them, use \
             FAILOVER FORCE ACCEPT-DATA-LOSS"
        }
        FailoverRefusal::NeedsVoters => {
            "ERR A takeover without a majority may lose acknowledged writes. Use FAILOVER FORCE, or FAILOVER TAKEOVER \
             ACCEPT-DATA-LOSS"
        }
        FailoverRefusal::Loading => "LOADING Redis is loading the dataset in memory",
    }
}
