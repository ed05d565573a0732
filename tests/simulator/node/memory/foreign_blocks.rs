//! A thread that has taken over the data of another one puts new data into their blocks.

use std::collections::HashSet;

use slotcore::base::account::{Account, data_bytes};
use slotcore::runtime::process::foreign_blocks;

const SIZES: [usize; 8] = [1, 24, 65, 700, 1024, 1025, 5000, 14_000];

fn block(account: Account, bytes: usize, byte: u8) -> Vec<u8> {
    let _scope = account.enter();
    let mut block = Vec::with_capacity(bytes);
    block.resize(bytes, byte);
    block
}

fn addresses(blocks: &[Vec<u8>]) -> HashSet<usize> {
    blocks.iter().map(|block| block.as_ptr().addr()).collect()
}

/// Runs `work` on a new thread with reuse, and gives it blocks of this thread. That one lives on, as a resting core does.
fn take_over(account: Account, count: usize, work: impl FnOnce(Vec<Vec<u8>>) + Send + 'static) {
    let blocks = SIZES.iter().cycle().take(count).map(|bytes| block(account, *bytes, 1)).collect();
    let taker = std::thread::spawn(move || {
        foreign_blocks::set_reuse(true);
        work(blocks);
        foreign_blocks::set_reuse(false);
    });
    taker.join().unwrap();
}

#[test]
fn a_cache_that_replaces_all_its_keys_after_a_move_needs_no_new_block() {
    take_over(Account::Data, 8000, |mut blocks| {
        let before = (addresses(&blocks), data_bytes());
        for some in blocks.chunks_mut(10 * SIZES.len()) {
            some.fill_with(Vec::new);
            some.iter_mut().zip(SIZES.iter().cycle()).for_each(|(new, bytes)| *new = block(Account::Data, *bytes, 2));
        }
        assert!((addresses(&blocks), data_bytes()) == before);
        assert!(blocks.iter().flatten().all(|byte| *byte == 2));
    });
}

#[test]
fn data_and_work_never_get_each_others_blocks() {
    for (freed, wanted) in [(Account::Data, Account::Work), (Account::Work, Account::Data)] {
        take_over(freed, 80, move |blocks| {
            let old = addresses(&blocks);
            drop(blocks);
            assert!(addresses(&SIZES.map(|bytes| block(wanted, bytes, 2))).is_disjoint(&old));
        });
    }
}

#[test]
fn a_thread_keeps_few_blocks_and_gives_them_back() {
    for (is_released, reused_counts) in [(false, 1..2000), (true, 0..1)] {
        take_over(Account::Data, 8000, move |blocks| {
            let old = addresses(&blocks);
            drop(blocks);
            if is_released {
                foreign_blocks::release();
            }
            let new: Vec<_> = SIZES.iter().cycle().take(8000).map(|bytes| block(Account::Data, *bytes, 2)).collect();
            let reused_count = addresses(&new).intersection(&old).count();
            assert!(reused_counts.contains(&reused_count), "{reused_count}");
        });
    }
}
