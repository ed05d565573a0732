//! Elements of collections, in replies and as keys of tables. Called by the families whose collections have small forms.

use crate::keyspace::listpack::Element;
use crate::resp::Reply;

/// An element as a bulk string.
#[inline]
pub fn reply_element(reply: &mut Reply<'_>, element: Element<'_>) {
    match element {
        Element::Integer(integer) => reply.bulk_integer(integer),
        Element::Bytes(bytes) => reply.bulk(bytes),
    }
}

/// An element as a bulk string, null for none.
#[inline]
pub fn reply_element_or_null(reply: &mut Reply<'_>, element: Option<Element<'_>>) {
    match element {
        Some(element) => reply_element(reply, element),
        None => reply.null(),
    }
}

/// A member where it lies. The same bytes are always the same value, whichever form of which collection has them.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Member<'a> {
    Integer(i64),
    Bytes(&'a [u8]),
}

impl<'a> Member<'a> {
    pub fn of(element: Element<'a>) -> Member<'a> {
        match element {
            Element::Integer(integer) => Member::Integer(integer),
            Element::Bytes(bytes) => element.integer().map_or(Member::Bytes(bytes), Member::Integer),
        }
    }

    pub fn as_element(self) -> Element<'a> {
        match self {
            Member::Integer(integer) => Element::Integer(integer),
            Member::Bytes(bytes) => Element::Bytes(bytes),
        }
    }
}
