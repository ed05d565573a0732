use bytes::Bytes;

use super::*;
use crate::base::client_ref::ClientRef;
use crate::runtime::server::message::Message;

type Mesh = crate::runtime::Mesh<Message>;
type Envelope = Box<super::Envelope<Message>>;

impl Mesh {
    fn take(&mut self) -> Option<(CoreId, Envelope)> {
        if self.inbox.is_empty() {
            self.collect();
        }
        self.receive().map(|(_, from, envelope)| (from, envelope))
    }
}

fn pushed(envelope: Envelope) -> Vec<Bytes> {
    envelope
        .messages
        .into_iter()
        .filter_map(|letter| if let Message::Push { bytes, .. } = letter.message { Some(bytes) } else { None })
        .collect()
}

#[test]
fn an_envelope_carries_a_turns_messages_in_order() {
    let mut ends = Mesh::build(2).unwrap();
    let mut second = ends.pop().unwrap();
    let mut first = ends.pop().unwrap();
    for text in ["a", "b"] {
        first.send(CoreId::new(1), Message::Push { to: ClientRef::default(), bytes: Bytes::from(text) });
    }
    first.flush(None);
    let (from, envelope) = second.take().unwrap();
    assert_eq!(from, CoreId::FIRST);
    assert_eq!(pushed(envelope), ["a", "b"]);
    assert!(second.take().is_none());
}

#[test]
fn a_queue_is_full_until_the_receiver_has_opened_its_envelopes() {
    let Ok([mut first, mut second]) = <[Mesh; 2]>::try_from(Mesh::build(2).unwrap()) else { panic!() };
    let bytes = Bytes::from(vec![0; QUEUE_MAX_BYTES / 8]);
    for sent in 1..=10 {
        first.send(second.me, Message::Push { to: ClientRef::default(), bytes: bytes.clone() });
        first.flush(None);
        assert_eq!(first.take_filled(), (sent >= 8).then_some(second.me));
    }
    assert_eq!(std::iter::from_fn(|| second.take()).count(), 10);
    assert!(first.is_full(second.me));
    second.confirm();
    second.flush(None);
    assert!(first.take().is_some() && !first.is_full(second.me) && !first.has_outgoing());
}

#[test]
fn threads_open_all_batches_in_one_order() {
    const BATCHES_COUNT: usize = 2000;
    let exchange = |mut mesh: Mesh| {
        let mut opened = Vec::new();
        for turn in 0.. {
            if turn < BATCHES_COUNT {
                mesh.multicast((0..3).map(|core| (CoreId::new(core), Message::FreeMemory)));
            } else if opened.len() == 3 * BATCHES_COUNT {
                break;
            } else {
                std::thread::yield_now();
            }
            mesh.flush(None);
            mesh.collect();
            while let Some((stamp, from, envelope)) = mesh.receive() {
                opened.push((stamp, from));
                mesh.recycle(envelope);
            }
        }
        opened
    };
    let threads: Vec<_> =
        Mesh::build(3).unwrap().into_iter().map(|mesh| std::thread::spawn(move || exchange(mesh))).collect();
    let orders: Vec<_> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
    assert!(orders[0].is_sorted() && orders.iter().all(|order| *order == orders[0]));
}

#[test]
fn envelopes_of_several_cores_are_opened_in_the_order_in_which_they_were_sent() {
    let mut ends = Mesh::build(4).unwrap();
    let mut last = ends.pop().unwrap();
    let senders: Vec<usize> = [2, 0, 1, 1, 2].into_iter().cycle().take(6 * RING_ENVELOPES).collect();
    for sender in &senders {
        let (channel, message) = (Bytes::new(), Bytes::new());
        ends[*sender].send(last.me, Message::Broadcast { channel, message, is_sharded: false });
        ends[*sender].flush(None);
    }
    let opened: Vec<usize> = std::iter::from_fn(|| last.take()).map(|(from, _)| from.index()).collect();
    assert_eq!(opened, senders);
}

#[test]
fn the_receiver_uses_an_envelope_again_until_it_is_idle() {
    let Ok([mut first, mut second]) = <[Mesh; 2]>::try_from(Mesh::build(2).unwrap()) else { panic!() };
    let pass = |from: &mut Mesh, to: &mut Mesh| {
        let ((), allocated_bytes) = measure(|| from.send(to.me, Message::FreeMemory));
        from.flush(None);
        let (_, envelope) = to.take().unwrap();
        to.recycle(envelope);
        allocated_bytes
    };
    assert!(pass(&mut first, &mut second) > 0);
    second.release_spares();
    assert_eq!(pass(&mut second, &mut first), 0);
    assert_eq!([first.gained_bytes(), second.gained_bytes()], [0, 0]);
    (0..2).for_each(|_| first.release_spares());
    assert!(pass(&mut first, &mut second) > 0);
}

#[test]
fn who_waits_is_told_of_what_came_before() {
    let mut ends = Mesh::build(2).unwrap();
    let mut second = ends.pop().unwrap();
    let mut first = ends.pop().unwrap();
    assert!(second.begin_wait());
    first.send(CoreId::new(1), Message::Stop);
    first.flush(None);
    assert_eq!(second.wakers.take_wake_ups(second.me), 1);
    assert!(!second.begin_wait());
}
