//! Walks the series of one index that may pass a query: those of the positive filter that has the fewest.
//!
//! The filters are counted in turns, and each only until another has ended with fewer. So the cost follows the narrowest
//! filter, wherever that stands.

use std::collections::VecDeque;

use super::{LabelIndex, Query};

/// A step counts at most so many series of one filter.
const COUNTED_SERIES: usize = 256;

/// A walk in short steps. The index may change between them.
pub(super) struct Candidates {
    /// The filters that are still being counted, each with its count so far.
    counted: VecDeque<(Place, usize)>,
    /// In the narrowest filter so far, which has `narrowest_count` series.
    place: Place,
    narrowest_count: usize,
}

/// At a series of one value of a filter.
#[derive(Clone, Copy, Default)]
struct Place {
    filter: usize,
    value: usize,
    member: u32,
}

pub(super) enum Step<'i> {
    /// The key of a series.
    Found(&'i [u8]),
    Working,
    Ended,
}

impl Candidates {
    pub fn new(query: &Query) -> Candidates {
        let positive = (0..query.filters.len()).filter(|filter| query.filters[*filter].is_positive());
        let mut counted: VecDeque<_> = positive.map(|filter| (Place { filter, ..Place::default() }, 0)).collect();
        let (place, _) = counted[0];
        if counted.len() == 1 {
            counted.clear();
        }
        Candidates { counted, place, narrowest_count: usize::MAX }
    }

    pub fn step<'i>(&mut self, query: &Query, index: &'i LabelIndex) -> Step<'i> {
        if let Some((place, count)) = self.counted.pop_front() {
            self.count_on(query, index, place, count);
            return Step::Working;
        }
        let Some(term) = self.place.term(query, index) else { return Step::Ended };
        let found = index.members_from(term, self.place.member).next();
        self.place = self.place.moved_to(found.map(|(member, _)| member + 1));
        found.map_or(Step::Working, |(_, key)| Step::Found(key))
    }

    fn count_on(&mut self, query: &Query, index: &LabelIndex, place: Place, count: usize) {
        match place.term(query, index) {
            _ if count >= self.narrowest_count => {}
            Some(term) => {
                // The first steps are short, because many queries have a filter for one series.
                let (added_count, next) = index.count_from(term, place.member, COUNTED_SERIES.min(count + 8));
                self.counted.push_back((place.moved_to(next), count + added_count));
            }
            None => {
                self.place = Place { filter: place.filter, ..Place::default() };
                self.narrowest_count = count;
            }
        }
    }
}

impl Place {
    /// `None` behind the filter's last value.
    fn term(self, query: &Query, index: &LabelIndex) -> Option<u32> {
        let filter = &query.filters[self.filter];
        Some(index.term_of(&filter.name, filter.values.as_ref()?.get(self.value)?))
    }

    /// At this series, or else at the next value.
    fn moved_to(self, member: Option<u32>) -> Place {
        member.map_or(Place { value: self.value + 1, member: 0, ..self }, |member| Place { member, ..self })
    }
}
