//! The library `cmsgpack` (lua-cmsgpack 0.4.0 as Redis 7.2 bundles it): values to MessagePack and back.
//!
//! Owns the choice of formats: the shortest integer, a float where it is exact, an array for a table whose keys are 1 to
//! n, a map for any other. Scripts call it through the table; nothing else does, and no metamethod is ever called.

use mlua::{Lua, LuaString, MultiValue, Table, Value};

use super::native::{Arguments, Failure, Progress, RESULT_BYTES_MAX, STACK_SLOTS, Visits, add, to_i64};
use super::stack::{Item, Stack};

/// How deep tables are written; what is deeper becomes nil, which ends cycles too.
const NESTING_MAX: usize = 16;

/// Most results need no more room.
const FIRST_CAPACITY_BYTES: usize = 128;

/// What is said of data with more values, or deeper ones, than a stack has slots for.
const TOO_MANY: &str = "too many return values at once; use unpack_one or unpack_limit instead.";

/// The table `cmsgpack`.
pub fn cmsgpack(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    add(lua, &library, "pack", pack)?;
    add(lua, &library, "unpack", |arguments| unpack(arguments, None))?;
    add(lua, &library, "unpack_one", |arguments| {
        let offset = arguments.integer_or(2, 0)?;
        unpack(arguments, Some(Window { limit: 1, offset }))
    })?;
    add(lua, &library, "unpack_limit", |arguments| {
        let limit = arguments.integer(2)?;
        let offset = arguments.integer_or(3, 0)?;
        unpack(arguments, Some(Window { limit, offset }))
    })?;
    library.raw_set("_NAME", "cmsgpack")?;
    library.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    library.raw_set("_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo")?;
    library.raw_set("_DESCRIPTION", "MessagePack C implementation for Lua")?;
    Ok(library)
}

/// cmsgpack.pack(value...): what each value becomes, one behind the other.
fn pack(arguments: &Arguments<'_>) -> Result<LuaString, Failure> {
    if arguments.count() == 0 {
        return Err(Failure::argument(0, "MessagePack pack needs input."));
    }
    // The original copies the arguments on the stack.
    if arguments.count() > STACK_SLOTS / 2 {
        return Err(Failure::argument(0, "Too many arguments for MessagePack pack."));
    }
    let mut stack = Stack::new(arguments.lua);
    // A table, a key and a value for each level, and the argument.
    stack.reserve(3 * NESTING_MAX as i32 + 2).then_some(()).ok_or(mlua::Error::StackError)?;
    let mut packer = Packer {
        stack,
        packed: Vec::with_capacity(FIRST_CAPACITY_BYTES),
        visits: Visits::new(Progress::new(arguments.lua)),
    };
    for position in 1..=arguments.count() {
        packer.stack.push_value(arguments.lua, arguments.value(position).unwrap_or(&Value::Nil))?;
        packer.value(0, NESTING_MAX)?;
        packer.stack.pop(1);
    }
    Ok(arguments.lua.create_string(&packer.packed)?)
}

/// What `pack` has written.
struct Packer<'a> {
    stack: Stack<'a>,
    packed: Vec<u8>,
    visits: Visits,
}

impl Packer<'_> {
    /// Appends the value at this depth of the stack; tables in it may be nested `levels` deep, which bounds the recursion.
    fn value(&mut self, depth: i32, levels: usize) -> Result<(), Failure> {
        match self.stack.get(depth) {
            Item::String(bytes) => put_string(bytes, &mut self.packed)?,
            Item::Boolean(value) => self.packed.push(if value { 0xc3 } else { 0xc2 }),
            Item::Number(number) => put_number(number, &mut self.packed),
            Item::Table if levels > 0 => {
                self.stack.push_copy(depth);
                self.table(levels - 1)?;
                self.stack.pop(1);
            }
            _ => self.packed.push(0xc0),
        }
        if self.packed.len() > RESULT_BYTES_MAX { Err(Failure::memory()) } else { Ok(()) }
    }

    /// Appends the table on top.
    fn table(&mut self, levels: usize) -> Result<(), Failure> {
        self.visits.table()?;
        if let Some(len) = self.array_len()? {
            self.visits.elements(len)?;
            put_header(len, 0x90, 0xdc, &mut self.packed)?;
            for index in 1..=len {
                self.visits.progress.step()?;
                self.stack.push_element(index);
                self.value(0, levels)?;
                self.stack.pop(1);
            }
            return Ok(());
        }
        // How many pairs there are is known at their end, and with it the length of the header before them.
        let start = self.packed.len();
        let mut len = 0;
        self.stack.push(Item::Nil);
        while self.stack.next_pair() {
            self.visits.elements(1)?;
            self.value(1, levels)?;
            self.value(0, levels)?;
            self.stack.pop(1);
            len += 1;
        }
        let pairs_bytes = self.packed.len() - start;
        put_header(len, 0x80, 0xde, &mut self.packed)?;
        self.packed[start..].rotate_left(pairs_bytes);
        Ok(())
    }

    /// The length of the table on top if its keys are 1 to n without a gap, an empty one included; nothing for any other.
    fn array_len(&mut self) -> Result<Option<usize>, Failure> {
        let (mut count, mut largest) = (0_usize, 0_i32);
        self.stack.push(Item::Nil);
        while self.stack.next_pair() {
            self.visits.progress.step()?;
            match self.stack.get(1) {
                Item::Number(index) if index >= 1.0 && f64::from(index as i32) == index => {
                    (count, largest) = (count + 1, largest.max(index as i32));
                    self.stack.pop(1);
                }
                _ => {
                    self.stack.pop(2);
                    return Ok(None);
                }
            }
        }
        Ok((largest as usize == count).then_some(count))
    }
}

/// Appends the bytes before `len` elements or pairs: `short` for up to 15 of them, `long` with 16 bits, `long + 1` with 32.
fn put_header(len: usize, short: u8, long: u8, packed: &mut Vec<u8>) -> Result<(), Failure> {
    match u32::try_from(len).map_err(|_| Failure::memory())?.to_be_bytes() {
        [0, 0, 0, low @ 0..=15] => packed.push(short | low),
        [0, 0, high, low] => packed.extend([long, high, low]),
        [a, b, c, d] => packed.extend([long + 1, a, b, c, d]),
    }
    Ok(())
}

fn put_string(bytes: &[u8], packed: &mut Vec<u8>) -> Result<(), Failure> {
    if packed.len() + bytes.len() > RESULT_BYTES_MAX {
        return Err(Failure::memory());
    }
    match bytes.len() {
        len @ 0..32 => packed.push(0xa0 | len as u8),
        len @ 32..0x100 => packed.extend([0xd9, len as u8]),
        // More than a short header counts to: 0xda with 16 bits or 0xdb with 32.
        len => put_header(len, 0, 0xda, packed)?,
    }
    packed.extend_from_slice(bytes);
    Ok(())
}

/// An integer where the number is one that 64 bits hold, else the shorter float that is exact.
fn put_number(number: f64, packed: &mut Vec<u8>) {
    let single = number as f32;
    if number.is_finite() && to_i64(number) as f64 == number {
        put_integer(to_i64(number), packed);
    } else if f64::from(single) == number {
        packed.push(0xca);
        packed.extend(single.to_be_bytes());
    } else {
        packed.push(0xcb);
        packed.extend(number.to_be_bytes());
    }
}

fn put_integer(integer: i64, packed: &mut Vec<u8>) {
    let (code, len) = match integer {
        -32..=0x7f => return packed.push(integer as u8),
        0x80..=0xff => (0xcc, 1),
        0x100..=0xffff => (0xcd, 2),
        0x1_0000..=0xffff_ffff => (0xce, 4),
        0x1_0000_0000.. => (0xcf, 8),
        -0x80..-32 => (0xd0, 1),
        -0x8000..-0x80 => (0xd1, 2),
        -0x8000_0000..-0x8000 => (0xd2, 4),
        ..-0x8000_0000 => (0xd3, 8),
    };
    packed.push(code);
    packed.extend(&integer.to_be_bytes()[8 - len..]);
}

/// What part of the data to unpack, as a script asks: at most `limit` values, from `offset`.
struct Window {
    limit: i64,
    offset: i64,
}

/// All values of the data; or those of a window, behind the offset at which the next one begins, -1 at the end.
fn unpack(arguments: &Arguments<'_>, window: Option<Window>) -> Result<MultiValue, Failure> {
    let data = arguments.string(1)?;
    let data = data.as_bytes();
    // The functions that take a window drop its arguments before anything is unpacked.
    let held = if window.is_some() { 1 } else { arguments.count() };
    // A window of nothing at the start counts as none.
    let window = window.filter(|window| window.limit != 0 || window.offset != 0);
    let (limit, offset) = match &window {
        None => (i64::from(i32::MAX), 0),
        Some(Window { limit, offset }) => (*limit, check_offset(*limit, *offset, data.len())?),
    };
    let mut reader =
        Unpacker { stack: Stack::new(arguments.lua), progress: Progress::new(arguments.lua), rest: &data[offset..] };
    let mut results = Vec::new();
    if window.is_some() {
        results.push(Value::Nil);
    }
    let mut unpacked = 0;
    while !reader.rest.is_empty() && unpacked < limit {
        let value =
            reader.value(arguments.lua, held + unpacked as usize).map_err(|failure| failure.or_stack(TOO_MANY))?;
        results.push(value);
        unpacked += 1;
    }
    if let (Some(_), Some(next)) = (window, results.first_mut()) {
        *next = Value::Integer(if reader.rest.is_empty() { -1 } else { (data.len() - reader.rest.len()) as i64 });
    }
    Ok(MultiValue::from_vec(results))
}

/// The offset, unless it or the limit makes no sense. The text about a negative one gives the length for the limit.
fn check_offset(limit: i64, offset: i64, len: usize) -> Result<usize, Failure> {
    if limit < 0 || offset < 0 {
        return Err(Failure::message(format!(
            "Invalid request to unpack with offset of {} and limit of {}.",
            offset as i32, len as i32
        )));
    }
    match usize::try_from(offset) {
        Ok(offset) if offset <= len => Ok(offset),
        _ => Err(Failure::message(format!("Start offset {} greater than input length {}.", offset as i32, len as i32))),
    }
}

/// Cuts values off the front of the data.
struct Unpacker<'a> {
    stack: Stack<'a>,
    progress: Progress,
    rest: &'a [u8],
}

/// A collection that waits for the values that stand behind it. Its table is on the stack, and above a map a key that waits
/// for its value.
struct Open {
    is_map: bool,
    has_key: bool,
    len: usize,
    filled_count: usize,
}

impl Open {
    /// How many slots the original keeps for it while it reads the next value.
    fn slots(&self) -> usize {
        if self.is_map && !self.has_key { 1 } else { 2 }
    }
}

/// What stands at the front.
enum Front<'a> {
    Value(Item<'a>),
    Array(u32),
    Map(u32),
}

impl<'a> Unpacker<'a> {
    /// The next value with all that is in it. `used` slots are taken; collections take more of them as they nest.
    fn value(&mut self, lua: &Lua, mut used: usize) -> Result<Value, Failure> {
        let mut open: Vec<Open> = Vec::new();
        loop {
            self.progress.step()?;
            if self.rest.is_empty() {
                return Err(missing());
            }
            if used >= STACK_SLOTS || !self.stack.reserve(if open.is_empty() { 3 } else { 1 }) {
                return Err(Failure::stack(TOO_MANY));
            }
            let (item, is_map, len) = match self.front()? {
                Front::Value(item) => (item, false, 0),
                Front::Array(_) if used + 1 >= STACK_SLOTS => {
                    return Err(Failure::stack("in function mp_decode_to_lua_array"));
                }
                Front::Array(len) => (Item::Table, false, len),
                Front::Map(len) => (Item::Table, true, len),
            };
            self.stack.push(item);
            if len > 0 {
                let collection = Open { is_map, has_key: false, len: len as usize, filled_count: 0 };
                used += collection.slots();
                open.push(collection);
            } else if self.close(&mut open, &mut used)? {
                return Ok(self.stack.pop_value(lua)?);
            }
        }
    }

    /// Puts the value on top where it belongs, and what is full thereby where that belongs. Returns true if nothing is left
    /// open.
    fn close(&mut self, open: &mut Vec<Open>, used: &mut usize) -> Result<bool, Failure> {
        while let Some(collection) = open.last_mut() {
            *used -= collection.slots();
            collection.has_key = collection.is_map && !collection.has_key;
            if !collection.has_key {
                collection.filled_count += 1;
                match collection.is_map {
                    true => self.stack.set_pair(collection.filled_count)?,
                    false => self.stack.set_element(collection.filled_count)?,
                }
            }
            if collection.filled_count < collection.len {
                *used += collection.slots();
                return Ok(false);
            }
            open.pop();
        }
        Ok(true)
    }

    /// Takes what stands at the front, but of a collection only the header.
    fn front(&mut self) -> Result<Front<'a>, Failure> {
        let integer = |integer: i64| Item::Number(integer as f64);
        let code = u8::from_be_bytes(self.take()?);
        let value = match code {
            0x00..=0x7f => integer(i64::from(code)),
            0xe0..=0xff => integer(i64::from(code.cast_signed())),
            0x80..=0x8f => return Ok(Front::Map(u32::from(code & 0x0f))),
            0x90..=0x9f => return Ok(Front::Array(u32::from(code & 0x0f))),
            0xa0..=0xbf => self.string(u32::from(code & 0x1f))?,
            0xc0 => Item::Nil,
            0xc2 => Item::Boolean(false),
            0xc3 => Item::Boolean(true),
            0xca => Item::Number(f64::from(f32::from_be_bytes(self.take()?))),
            0xcb => Item::Number(f64::from_be_bytes(self.take()?)),
            0xcc => integer(i64::from(u8::from_be_bytes(self.take()?))),
            0xcd => integer(i64::from(u16::from_be_bytes(self.take()?))),
            0xce => integer(i64::from(u32::from_be_bytes(self.take()?))),
            // Read as signed, as the original does.
            0xcf | 0xd3 => integer(i64::from_be_bytes(self.take()?)),
            0xd0 => integer(i64::from(i8::from_be_bytes(self.take()?))),
            0xd1 => integer(i64::from(i16::from_be_bytes(self.take()?))),
            0xd2 => integer(i64::from(i32::from_be_bytes(self.take()?))),
            0xd9 => self.take().and_then(|len| self.string(u8::from_be_bytes(len).into()))?,
            0xda => self.take().and_then(|len| self.string(u16::from_be_bytes(len).into()))?,
            0xdb => self.take().and_then(|len| self.string(u32::from_be_bytes(len)))?,
            0xdc => return Ok(Front::Array(u32::from(u16::from_be_bytes(self.take()?)))),
            0xdd => return Ok(Front::Array(u32::from_be_bytes(self.take()?))),
            0xde => return Ok(Front::Map(u32::from(u16::from_be_bytes(self.take()?)))),
            0xdf => return Ok(Front::Map(u32::from_be_bytes(self.take()?))),
            0xc1 | 0xc4..=0xc9 | 0xd4..=0xd8 => return Err(Failure::message("Bad data format in input.")),
        };
        Ok(Front::Value(value))
    }

    fn string(&mut self, len: u32) -> Result<Item<'a>, Failure> {
        let (string, rest) = self.rest.split_at_checked(len as usize).ok_or_else(missing)?;
        self.rest = rest;
        Ok(Item::String(string))
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], Failure> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(missing)?;
        self.rest = rest;
        Ok(*bytes)
    }
}

fn missing() -> Failure {
    Failure::message("Missing bytes in input.")
}

#[cfg(test)]
mod tests {
    use crate::script::native::testing::check;

    #[test]
    fn values_take_their_shortest_format() {
        check(
            "cmsgpack",
            super::cmsgpack,
            &[
                (
                    "return cmsgpack.pack(0, 127, 128, 255, 256, 65536, 2^32)",
                    concat!(
                        r"\x00\x7f\xcc\x80\xcc\xff\xcd\x01\x00\xce\x00\x01\x00\x00",
                        r"\xcf\x00\x00\x00\x01\x00\x00\x00\x00"
                    ),
                ),
                (
                    "return cmsgpack.pack(-1, -32, -33, -129, -32769, -2^31 - 1)",
                    concat!(
                        r"\xff\xe0\xd0\xdf\xd1\xff\x7f\xd2\xff\xff\x7f\xff",
                        r"\xd3\xff\xff\xff\xff\x7f\xff\xff\xff"
                    ),
                ),
                (
                    "return cmsgpack.pack(0.5, 0.1, 2^63, -0)",
                    r"\xca?\x00\x00\x00\xcb?\xb9\x99\x99\x99\x99\x99\x9a\xca_\x00\x00\x00\x00",
                ),
                ("return cmsgpack.pack(true, false, nil, 'a', type)", r"\xc3\xc2\xc0\xa1a\xc0"),
                ("return cmsgpack.pack(('a'):rep(32)):sub(1, 3)", r"\xd9 a"),
                ("return cmsgpack.pack(('a'):rep(256)):sub(1, 4)", r"\xda\x01\x00a"),
                ("return cmsgpack.pack(('a'):rep(65536)):sub(1, 6)", r"\xdb\x00\x01\x00\x00a"),
                ("return cmsgpack.pack({}, {1, 2}, {a = 1}, {[2] = 1})", r"\x90\x92\x01\x02\x81\xa1a\x01\x81\x02\x01"),
                ("local t = {} for i = 1, 16 do t[i] = 0 end return cmsgpack.pack(t):sub(1, 4)", r"\xdc\x00\x10\x00"),
                ("local t = {} for i = 1, 16 do t[-i] = 0 end return cmsgpack.pack(t):sub(1, 3)", r"\xde\x00\x10"),
                ("local t = {} t[1] = t return cmsgpack.pack(t)", &(r"\x91".repeat(16) + r"\xc0")),
                ("return pcall(cmsgpack.pack)", "false bad argument #0 to '?' (MessagePack pack needs input.)"),
            ],
        );
    }

    #[test]
    fn values_come_back() {
        check(
            "cmsgpack",
            super::cmsgpack,
            &[
                (
                    r"return cmsgpack.unpack('\1\204\255\208\128\206\255\255\255\255\192\195')",
                    "1 255 -128 4294967295 nil true",
                ),
                (r"return cmsgpack.unpack('\207\255\255\255\255\255\255\255\255')", "-1"),
                (r"return cmsgpack.unpack('\202\63\0\0\0\203\63\240\0\0\0\0\0\0')", "0.5 1"),
                (r"return cmsgpack.unpack('\161a\217\1b\218\0\1c\219\0\0\0\1d')", "a b c d"),
                (r"local t = cmsgpack.unpack('\147\1\192\3') return t[1], t[2], t[3]", "1 nil 3"),
                (r"local t = cmsgpack.unpack('\130\161a\145\5\1\128') return t.a[1], t[1], next(t[1])", "5 table nil"),
                (r"return cmsgpack.unpack(''), cmsgpack.unpack_one('')", "nil -1"),
                (r"return cmsgpack.unpack_one('\1\2')", "1 1"),
                (r"return cmsgpack.unpack_one('\1\2', 1)", "-1 2"),
                (r"return cmsgpack.unpack_limit('\1\2\3', 2)", "2 1 2"),
                (r"return cmsgpack.unpack_limit('\1\2\3', 0, 1)", "1"),
                (r"return cmsgpack.unpack_limit('\1\2\3', 0)", "1 2 3"),
            ],
        );
    }

    #[test]
    fn bad_data_is_refused() {
        let missing = "false Missing bytes in input.";
        check(
            "cmsgpack",
            super::cmsgpack,
            &[
                (r"return pcall(cmsgpack.unpack, '\193')", "false Bad data format in input."),
                (r"return pcall(cmsgpack.unpack, '\205\1')", missing),
                (r"return pcall(cmsgpack.unpack, '\219\255\255\255\255a')", missing),
                (r"return pcall(cmsgpack.unpack, '\221\255\255\255\255a')", missing),
                (r"return pcall(cmsgpack.unpack, '\129\1')", missing),
                (r"return pcall(cmsgpack.unpack, '\129\192\1')", "false table index is nil"),
                (r"return pcall(cmsgpack.unpack, '\129\203\127\248\0\0\0\0\0\0\1')", "false table index is NaN"),
                (r"return pcall(cmsgpack.unpack, ('\145'):rep(3000))", missing),
                (
                    r"return pcall(cmsgpack.unpack, ('\145'):rep(1000000))",
                    "false stack overflow (in function mp_decode_to_lua_array)",
                ),
                (
                    r"return pcall(cmsgpack.unpack, ('\1'):rep(9000))",
                    &format!("false stack overflow ({})", super::TOO_MANY),
                ),
                (r"return pcall(cmsgpack.unpack_one, '\1', 2)", "false Start offset 2 greater than input length 1."),
                (
                    r"return pcall(cmsgpack.unpack_limit, '\1', -1, 0)",
                    "false Invalid request to unpack with offset of 0 and limit of 1.",
                ),
            ],
        );
    }

    #[test]
    fn tables_that_stand_for_too_much_are_refused() {
        let all = "local t = {('x'):rep(1000)} for i = 2, 1000 do t[i] = t end return pcall(cmsgpack.pack, t)";
        check("cmsgpack", super::cmsgpack, &[(all, "false not enough memory")]);
    }
}
