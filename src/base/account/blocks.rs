//! Finds the account of a block by its address.
//!
//! The allocator keeps the accounts on separate pages, so one flag for each 64 KiB serves all small blocks. A large block
//! has a record of its own. The tables take at most 0.05 % of the memory that they describe.
//!
//! A thread that uses a block has got it from the thread that allocated it, which orders their accesses here too.

#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System, handle_alloc_error};
use std::ptr::null_mut;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64};

use super::{Account, count_data};

/// Blocks from this size on are large. No two of them begin in one aligned range of this size.
pub const LARGE_BYTES_MIN: usize = 16 << 10;
/// Each page of the allocator is a multiple of this size, and aligned to it.
const PAGE_BYTES: usize = 64 << 10;
const REGION_BYTES: usize = 2 << 30;
/// The allocator maps memory at multiples of this size.
const SEGMENT_BYTES: usize = 32 << 20;
/// Linux gives a process higher addresses only if it asks for them.
const REGIONS_COUNT: usize = (1 << 48) / REGION_BYTES;

static REGIONS: [AtomicPtr<Region>; REGIONS_COUNT] = [const { AtomicPtr::new(null_mut()) }; REGIONS_COUNT];

/// The tables for one range of addresses.
struct Region {
    has_data: [AtomicBool; REGION_BYTES / PAGE_BYTES],
    records: [AtomicU64; REGION_BYTES / LARGE_BYTES_MIN],
}

impl Region {
    #[inline(always)]
    fn flag(&self, address: usize) -> &AtomicBool {
        &self.has_data[address % REGION_BYTES / PAGE_BYTES]
    }
}

/// What is known of a large block, or 0 if there is none.
///
/// ```text
/// bits   field
///     0  the block is data
///  1-11  its offset in its range, in units of 8 bytes
/// 12-37  its size, which is a multiple of 4 KiB
/// 38-63  how many `DataBuffer`s have it
/// ```
#[derive(Clone, Copy)]
struct Record(u64);

impl Record {
    const IS_DATA: u64 = 1;
    const OFFSET: u64 = (1 << 12) - 2;
    const SIZE: u64 = Record::ONE_HOLDER - (1 << 12);
    const ONE_HOLDER: u64 = 1 << 38;

    fn new(address: usize, bytes: usize, account: Account) -> Record {
        let size = (bytes as u64).min(Record::SIZE) & Record::SIZE;
        Record(size | (address as u64 >> 2) & Record::OFFSET | u64::from(account == Account::Data))
    }

    fn begins_at(self, address: usize) -> bool {
        self.0 != 0 && (self.0 & Record::OFFSET) << 2 == (address % LARGE_BYTES_MIN) as u64
    }

    fn data_bytes(self) -> i64 {
        ((self.0 & Record::SIZE) * (self.0 & Record::IS_DATA)).cast_signed()
    }

    fn with_more_holders(self, count: i64) -> Record {
        let bits = self.0.wrapping_add_signed(count * Record::ONE_HOLDER.cast_signed());
        Record(bits & !Record::IS_DATA | u64::from(bits >= Record::ONE_HOLDER))
    }
}

/// Notes a new block. `bytes` is its `block_size::block_bytes`, and its page has blocks of no other account.
#[inline(always)]
pub fn note_allocated(address: usize, bytes: usize, account: Account) {
    let is_data = account == Account::Data;
    // A store would take the line out of the caches of other threads.
    if bytes >= LARGE_BYTES_MIN || known_flag(address) != Some(is_data) {
        store_account(address, bytes, account);
    } else if is_data {
        count_data(bytes as i64);
    }
}

/// Notes a large block, or the first one of its account on a page.
#[cold]
#[inline(never)]
fn store_account(address: usize, bytes: usize, account: Account) {
    if bytes >= LARGE_BYTES_MIN {
        return replace_record(address, Record::new(address, bytes, account));
    }
    region_of(address).flag(address).store(account == Account::Data, Relaxed);
    count_data(if account == Account::Data { bytes as i64 } else { 0 });
}

/// Notes that a block is about to be freed. Returns true if it is data, and not large.
#[inline(always)]
pub fn note_freed(address: usize, bytes: usize) -> bool {
    if bytes >= LARGE_BYTES_MIN {
        replace_record(address, Record(0));
    } else if known_flag(address) == Some(true) {
        count_data(-(bytes as i64));
        return true;
    }
    false
}

/// The account of a live block.
#[inline]
pub fn account_of(address: usize, bytes: usize) -> Account {
    let is_data = match bytes {
        ..LARGE_BYTES_MIN => known_flag(address) == Some(true),
        _ => record_of(address).load(Relaxed) & Record::IS_DATA != 0,
    };
    if is_data { Account::Data } else { Account::Work }
}

/// Adds 1 or -1 to the holders of the large block that begins at `address`, if there is one. From then on the block is
/// data while it has holders.
#[inline(never)]
pub(super) fn add_holders(address: usize, count: i64) {
    let change = |bits| Record(bits).begins_at(address).then(|| Record(bits).with_more_holders(count).0);
    if let Ok(old) = record_of(address).try_update(Relaxed, Relaxed, change).map(Record) {
        count_data(old.with_more_holders(count).data_bytes() - old.data_bytes());
    }
}

#[cold]
#[inline(never)]
fn replace_record(address: usize, new: Record) {
    let old = Record(record_of(address).swap(new.0, Relaxed));
    count_data(new.data_bytes() - old.data_bytes());
}

/// Whether the small blocks at this address are data. `None` if its range has no tables yet.
#[inline(always)]
fn known_flag(address: usize) -> Option<bool> {
    Some(known_region(address)?.flag(address).load(Relaxed))
}

fn record_of(address: usize) -> &'static AtomicU64 {
    &region_of(address).records[address % REGION_BYTES / LARGE_BYTES_MIN]
}

#[inline(always)]
fn known_region(address: usize) -> Option<&'static Region> {
    // SAFETY: an entry is null, or points to a region that is never freed.
    unsafe { REGIONS[address / REGION_BYTES % REGIONS_COUNT].load(Acquire).as_ref() }
}

fn region_of(address: usize) -> &'static Region {
    known_region(address).unwrap_or_else(|| add_region(address / REGION_BYTES % REGIONS_COUNT))
}

/// New tables come from the C library, which maps them: only the parts in use become resident.
#[cold]
#[inline(never)]
fn add_region(index: usize) -> &'static Region {
    let layout = Layout::new::<Region>();
    // SAFETY: the layout is not empty, and all zeros are a valid region.
    let new = take_unused(index).unwrap_or_else(|| unsafe { System.alloc_zeroed(layout) }.cast());
    if new.is_null() {
        handle_alloc_error(layout);
    }
    let install = |entry: &AtomicPtr<Region>| entry.compare_exchange(null_mut(), new, AcqRel, Acquire).is_ok();
    // If another thread was quicker, the tables serve a later range.
    _ = REGIONS[index..].iter().any(install);
    region_of(index * REGION_BYTES)
}

/// Takes the tables of a range well below `index` that the allocator has left. Under `ulimit -d` or `-v` it cannot reserve
/// addresses, and maps each segment behind the last one. Such tables have no records, and a new block sets its flag.
fn take_unused(index: usize) -> Option<*mut Region> {
    const RECENT_COUNT: usize = 2;
    let is_unmapped = |address: usize| {
        // SAFETY: with this flag, the call only checks the address.
        let result = unsafe { libc::msync(std::ptr::without_provenance_mut(address), 1, libc::MS_ASYNC) };
        result != 0 && std::io::Error::last_os_error().raw_os_error() == Some(libc::ENOMEM)
    };
    let is_left = |old: &usize| {
        !REGIONS[*old].load(Relaxed).is_null()
            && (old * REGION_BYTES..(old + 1) * REGION_BYTES).step_by(SEGMENT_BYTES).all(is_unmapped)
    };
    let left = (0..index.saturating_sub(RECENT_COUNT)).filter(is_left);
    left.map(|old| REGIONS[old].swap(null_mut(), AcqRel)).find(|region| !region.is_null())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_that_move_on_for_ever_need_few_tables() {
        // The allocator begins above 2 TiB.
        let ranges = 600..700;
        ranges.clone().for_each(|index| _ = region_of(index * REGION_BYTES));
        assert!(REGIONS[ranges].iter().filter(|entry| !entry.load(Relaxed).is_null()).count() <= 3);
    }
}
