//! FAILOVER in a failover group, where the new primary is elected.

use crate::base::number::parse_i64;
use crate::cluster::machine::{FailoverKind, FailoverRefusal};
use crate::cluster::membership::Durability;
use crate::engine::arguments::is_word;
use crate::engine::context::FirstContext;
use crate::engine::error::CommandError;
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
        [] => cx
            .core
            .order(Durability::Lazy, |machine, now| machine.order_failover(now, None))?
            .map_err(|refusal| refusal.error()),
        [word, host, port] if is_word(word, "TO") => {
            let (host, port) = (String::from_utf8_lossy(host), parse_i64(port).ok_or(CommandError::NotAnInteger)?);
            let outcome =
                cx.core.order(Durability::Lazy, |machine, now| machine.order_failover(now, Some((&host, port))))?;
            outcome.map_err(|refusal| refusal.error())
        }
        [word] => {
            let kind = kind_of(word)?;
            cx.core.order(Durability::Lazy, |machine, now| machine.fail_over(now, kind))?.map_err(text_of)
        }
        [word, loss] if is_word(loss, "ACCEPT-DATA-LOSS") => {
            let kind = kind_of(word)?;
            cx.core.order(Durability::Lazy, |machine, now| machine.fail_over_with_loss(now, kind))?.map_err(text_of)
        }
        _ => Err(FORMS),
    };
    outcome.map_err(CommandError::text_static)?;
    cx.reply.ok();
    Ok(())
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
