//! The order of replies, and the limits of a connection.

use super::*;

fn connection() -> Connection {
    Connection::new(OwnedFd::from(std::fs::File::open("/dev/null").unwrap()).into())
}

fn reply(text: &str) -> ReplyBuffer {
    let mut buffer = ReplyBuffer::new();
    buffer.extend(text.as_bytes());
    buffer
}

#[test]
fn replies_leave_in_the_order_of_their_requests() {
    let mut connection = connection();
    connection.reply_here(|out| out.extend(b"1"));
    let second = connection.await_reply(true);
    connection.reply_here(|out| out.extend(b"3"));
    let fourth = connection.await_reply(true);
    let unwanted = connection.await_reply(false);
    connection.reply_here(|out| out.extend(b"5"));
    assert_eq!(connection.output.to_vec(), b"1");
    connection.arrived(fourth, 1, &mut reply("4"));
    connection.arrived(unwanted, 1, &mut reply("x"));
    assert_eq!(connection.output.to_vec(), b"1");
    connection.arrived(second, 1, &mut reply("2"));
    assert_eq!(connection.output.to_vec(), b"12345");
    assert_eq!(connection.elsewhere_count(), 0);
    connection.reply_here(|out| out.extend(b"6"));
    assert_eq!(connection.output.to_vec(), b"123456");
}

#[test]
fn a_push_stands_behind_the_replies_to_what_was_asked_before() {
    let mut connection = connection();
    let first = connection.await_reply(true);
    connection.push(b"line");
    let second = connection.await_reply(true);
    connection.arrived(second, 1, &mut reply("2"));
    assert!(connection.output.is_empty());
    connection.arrived(first, 1, &mut reply("1"));
    assert_eq!(connection.output.to_vec(), b"1line2");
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
        connection.reply_here(|out| out.extend(b"+OK\r\n"));
        if shared {
            connection.reply_here(|out| out.push_shared(long.clone().into()));
        } else {
            connection.reply_here(|out| out.extend(&long));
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
fn too_much_that_is_unanswered_is_overdue_and_the_last_answer_ends_the_pause() {
    // Many requests, many bytes of requests, and many bytes of replies behind a pending one.
    for (requests, bytes, behind) in
        [(UNANSWERED_MAX + 1, 0, 0), (1, UNANSWERED_BYTES_MAX + 1, 0), (1, 0, UNANSWERED_BYTES_MAX + 1)]
    {
        let mut connection = connection();
        connection.received(UNANSWERED_BYTES_MAX + 1);
        assert!(!connection.is_overdue(), "all of it is answered");
        let sequences: Vec<u32> = (0..requests).map(|_| connection.await_reply(true)).collect();
        connection.received(bytes);
        connection.reply_here(|out| out.extend(&vec![b'x'; behind]));
        assert!(connection.is_overdue() && !connection.ends_pause());
        connection.is_paused = true;
        for sequence in sequences {
            assert!(!connection.ends_pause(), "answers are missing");
            connection.arrived(sequence, 1, &mut reply("1"));
        }
        assert!(connection.ends_pause() && !connection.ends_pause() && !connection.is_overdue());
    }
}

#[test]
#[should_panic(expected = "nobody awaits")]
fn a_second_answer_to_one_request_is_our_mistake() {
    let mut connection = connection();
    let first = connection.await_reply(true);
    connection.await_reply(true);
    connection.arrived(first, 1, &mut reply("1"));
    connection.arrived(first, 1, &mut reply("1"));
}
