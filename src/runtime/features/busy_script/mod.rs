//! The driver of suspended scripts (`engine::scripting::parked`). It gives such a script a slice in every turn, and carries
//! what scripts tell or ask other cores (`engine::scripts::detour`).

use super::{Driver, Feature, Host};
use crate::base::core_id::{CoreId, CoreSet};
use crate::engine::call::PartialResult;
use crate::engine::scripts::ScriptMessage;

/// It has no state.
#[derive(Default)]
pub struct BusyScriptDriver;

/// What the cores send each other about scripts.
pub enum BusyScriptMessage {
    OfScript(Box<ScriptMessage>),
    /// To the receiver's question with this number.
    Answer {
        number: u64,
        share: PartialResult,
    },
}

impl Feature for BusyScriptDriver {
    type Message = BusyScriptMessage;

    fn counted_bytes(message: &BusyScriptMessage) -> i64 {
        match message {
            BusyScriptMessage::OfScript(_) => 0,
            BusyScriptMessage::Answer { share, .. } => share.counted_bytes,
        }
    }

    fn receive(host: &mut impl Host, from: CoreId, message: BusyScriptMessage) {
        match message {
            BusyScriptMessage::OfScript(message) => handle_message(host, from, *message),
            BusyScriptMessage::Answer { number, share } => {
                host.core_mut().scripting.parked.add_answer(from, number, share)
            }
        }
    }

    #[inline]
    fn poll(host: &mut impl Host) -> bool {
        Self::has_work(host) && host.resume_script()
    }

    #[inline]
    fn has_work(host: &impl Host) -> bool {
        host.core().has_script_to_go_on_with()
    }
}

/// Sends a message of a script of this core. All receivers get it at one place in the order.
pub fn tell(host: &mut impl Host, message: &ScriptMessage) {
    let wrapped = || BusyScriptDriver::wrap(BusyScriptMessage::OfScript(Box::new(message.clone())));
    let count = host.working_count();
    if let ScriptMessage::Question(_) = message {
        host.core_mut().scripting.parked.expect_answers(count);
    }
    host.multicast(CoreSet::first(count).iter().map(|to| (to, wrapped())).collect());
}

fn handle_message(host: &mut impl Host, from: CoreId, message: ScriptMessage) {
    match message {
        ScriptMessage::Habit { digest, needs_all_keys } => host.core_mut().scripting.set_habit(digest, needs_all_keys),
        ScriptMessage::Question(question) => {
            let share = host.run_share(&question.as_call());
            BusyScriptDriver::send(host, from, BusyScriptMessage::Answer { number: question.number, share });
        }
    }
}
