//! The sends and the limits of a connection.

use super::*;

fn connection() -> Connection {
    Connection::new(OwnedFd::from(std::fs::File::open("/dev/null").unwrap()).into())
}

fn reply(text: &str) -> ReplyBuffer {
    let mut buffer = ReplyBuffer::new();
    buffer.extend(text.as_bytes());
    buffer
}

fn to_send(connection: &mut Connection) -> Option<usize> {
    connection.prepare_send().unwrap().map(|outgoing| match outgoing {
        Outgoing::One(bytes) => bytes.len(),
        // SAFETY: the connection owns the message and the pieces that it points to.
        Outgoing::Many(message) => unsafe {
            let message = &*message;
            std::slice::from_raw_parts(message.msg_iov, message.msg_iovlen).iter().map(|piece| piece.iov_len).sum()
        },
    })
}

#[test]
fn a_long_reply_leaves_in_bounded_sends_and_is_not_done_before_the_last() {
    for shared in [false, true] {
        let mut connection = connection();
        let long = vec![b'x'; SEND_MAX_BYTES + SEND_MAX_BYTES / 2];
        connection.reply(|out| out.extend(b"+OK\r\n"));
        if shared {
            connection.reply(|out| out.push_shared(long.clone().into()));
        } else {
            connection.reply(|out| out.extend(&long));
        }
        assert_eq!(to_send(&mut connection), Some(SEND_MAX_BYTES));
        assert_eq!(to_send(&mut connection), None, "one send at a time");
        connection.sent(SEND_MAX_BYTES - 1);
        assert!(connection.is_stalled && connection.has_output() && !connection.is_drained());
        let rest = 5 + long.len() - (SEND_MAX_BYTES - 1);
        assert_eq!(to_send(&mut connection), Some(rest));
        connection.sent(rest);
        assert!(!connection.is_stalled && !connection.has_output() && connection.is_drained());
    }
}

#[test]
fn a_replica_is_sent_all_its_output_at_once_also_behind_a_rest() {
    let mut connection = connection();
    connection.lift_send_budget();
    connection.push(b"first");
    assert_eq!(to_send(&mut connection), Some(5));
    connection.sent(2);
    connection.push(b"second");
    assert_eq!(to_send(&mut connection), Some(3), "the socket was full");
    connection.sent(1);
    connection.is_stalled = false;
    connection.push_piece(vec![b'x'; 8 * SEND_MAX_BYTES].into());
    assert_eq!(to_send(&mut connection), Some(8 + 8 * SEND_MAX_BYTES));
    assert_eq!(connection.sending.slices(2).collect::<Vec<_>>(), [&b"st"[..], b"second"]);
}

#[test]
fn a_client_must_wait_while_too_much_lacks_a_reply() {
    // Many requests, many bytes of requests, and many bytes of replies behind a pending one.
    for (requests, bytes, behind) in
        [(UNANSWERED_MAX + 1, 0, 0), (1, UNANSWERED_BYTES_MAX + 1, 0), (1, 0, UNANSWERED_BYTES_MAX + 1)]
    {
        let mut connection = connection();
        assert!(!connection.has_too_many_pending(UNANSWERED_BYTES_MAX + 1), "all of it is answered");
        let sequences: Vec<u32> = (0..requests).map(|_| connection.pending.reserve(true)).collect();
        connection.reply(|out| out.extend(&vec![b'x'; behind]));
        assert!(connection.has_too_many_pending(bytes));
        sequences.into_iter().for_each(|sequence| connection.on_replies([(sequence, 1)].into_iter(), &mut reply("1")));
        connection.pending.reserve(true);
        assert!(!connection.has_too_many_pending(1));
    }
}
