//! epoll. Its event bits are those of `poll`.

use std::os::fd::RawFd;

use libc::epoll_event;
use nix::errno::Errno;

use super::descriptors::Object;
use super::kernel::{Kernel, Result};

/// A descriptor that an epoll instance watches. As on Linux, it stays until its description is closed.
#[derive(Clone, Copy)]
pub struct Interest {
    descriptor: RawFd,
    description: usize,
    event: epoll_event,
    /// For `EPOLLET`: the number of the last arrival that was reported.
    reported_arrival: Option<u64>,
}

impl Kernel {
    /// `epoll_ctl`. `event` is missing for `EPOLL_CTL_DEL`.
    pub fn control_epoll(
        &mut self,
        epoll: RawFd,
        operation: i32,
        descriptor: RawFd,
        event: Option<epoll_event>,
    ) -> Result<()> {
        let description = self.description_id(descriptor)?;
        let interests = self.interests(epoll)?;
        let place = interests.iter().position(|one| (one.descriptor, one.description) == (descriptor, description));
        let interest = event.map(|event| Interest { descriptor, description, event, reported_arrival: None });
        match (operation, place, interest) {
            (libc::EPOLL_CTL_ADD, None, Some(interest)) => interests.push(interest),
            (libc::EPOLL_CTL_ADD, Some(_), _) => return Err(Errno::EEXIST),
            (libc::EPOLL_CTL_MOD, Some(place), Some(interest)) => interests[place] = interest,
            (libc::EPOLL_CTL_DEL, Some(place), _) => _ = interests.swap_remove(place),
            _ => return Err(Errno::ENOENT),
        }
        self.wake_pollers(self.process_id());
        Ok(())
    }

    /// `epoll_wait` without waiting. The report begins at a random descriptor.
    pub fn take_epoll_events(&mut self, epoll: RawFd, into: &mut [epoll_event]) -> Result<usize> {
        let (process, mut interests) = (self.process_id(), std::mem::take(self.interests(epoll)?));
        interests.retain(|interest| self.descriptions[interest.description].is_some());
        let first = self.random.up_to(interests.len());
        let (last_ones, first_ones) = interests.split_at_mut(first);
        let mut count = 0;
        for interest in first_ones.iter_mut().chain(last_ones) {
            let events = self.due_events(process, interest);
            if events != 0 && count < into.len() {
                into[count] = epoll_event { events: events as u32, u64: interest.event.u64 };
                interest.reported_arrival = self.last_arrival(process, interest);
                count += 1;
            }
        }
        *self.interests(epoll)? = interests;
        Ok(count)
    }

    /// The events that the next `epoll_wait` reports for `interest`.
    pub fn due_events(&self, process: usize, interest: &Interest) -> i16 {
        let is_reported =
            interest.reported_arrival.is_some() && interest.reported_arrival == self.last_arrival(process, interest);
        if is_reported { 0 } else { self.events(process, interest.description, interest.event.events as i16) }
    }

    /// Counts the arrivals at a descriptor that is watched with `EPOLLET`.
    fn last_arrival(&self, process: usize, interest: &Interest) -> Option<u64> {
        if interest.event.events & libc::EPOLLET as u32 == 0 {
            return None;
        }
        match self.descriptions[interest.description].as_ref()?.object {
            Object::Counter { writes_count, .. } => Some(writes_count),
            Object::Signals => Some(self.processes[process].signals_sent_count),
            _ => panic!("EPOLLET is simulated only for eventfd and signalfd"),
        }
    }

    fn interests(&mut self, epoll: RawFd) -> Result<&mut Vec<Interest>> {
        match &mut self.description(epoll)?.object {
            Object::Epoll(interests) => Ok(interests),
            _ => Err(Errno::EINVAL),
        }
    }
}
