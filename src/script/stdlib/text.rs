//! The functions of the library `string` that match patterns, or whose result can be much longer than their arguments.

use std::ffi::c_int;
use std::ops::Range;

use mlua::ffi::{self, lua_State};

use super::call::{Buffer, Call};
use super::pattern::{Capture, Error, Matcher};
use crate::script::native::{to_i64, until_nul};
use crate::script::values::push_text;
use crate::script::watchdog::Killed;

/// string.rep(text, count)
pub unsafe extern "C-unwind" fn rep(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this.
    unsafe {
        let call = Call::new(state);
        let text = call.string(1);
        let length = text.len().saturating_mul(usize::try_from(call.int(2)).unwrap_or(0));
        let mut result = Buffer::new(call);
        if length > 0 {
            result.reserve(length);
            result.push(text);
            result.repeat_to(length);
        }
        result.finish();
        1
    }
}

/// string.format(format, value...). Refuses strings that are too long together. Unless the format is plain, it then calls
/// Lua's own function, which is its upvalue.
pub unsafe extern "C-unwind" fn format(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this with the upvalue that `install` has given it. Lua's own function uses no upvalues.
    unsafe {
        let count = ffi::lua_gettop(state);
        if format_plain(state, count).is_some() {
            return 1;
        }
        ffi::lua_settop(state, count);
        let strings = (1..count + 1).filter(|slot| ffi::lua_type(state, *slot) == ffi::LUA_TSTRING);
        Call::new(state).check_length(strings.map(|slot| ffi::lua_objlen(state, slot)).sum());
        ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)).expect("a C function")(state)
    }
}

/// Pushes the result of a format that has only `%d` for numbers, `%s` for strings without a zero byte, and `%%`. That takes
/// a fraction of the time of `sprintf`. Returns `None` for any other call.
///
/// # Safety
/// As for [`Call::new`]. The stack has the `count` arguments.
unsafe fn format_plain(state: *mut lua_State, count: c_int) -> Option<()> {
    // SAFETY: as above.
    unsafe {
        let kind = |position: c_int| if position <= count { ffi::lua_type(state, position) } else { ffi::LUA_TNONE };
        let call = Call::new(state);
        let mut rest = (kind(1) == ffi::LUA_TSTRING).then(|| call.string(1))?;
        let (mut result, mut position) = (Buffer::new(call), 2);
        while let Some(at) = rest.iter().position(|byte| *byte == b'%') {
            result.push(&rest[..at]);
            match (rest.get(at + 1)?, kind(position)) {
                (b'%', _) => result.push(b"%"),
                // What C makes of a larger number depends on the CPU.
                (b'd', ffi::LUA_TNUMBER) if ffi::lua_tonumber(state, position).abs() < i64::MAX as f64 => {
                    result.push(itoa::Buffer::new().format(to_i64(ffi::lua_tonumber(state, position))).as_bytes());
                }
                (b's', ffi::LUA_TSTRING) => result.push(Some(call.string(position)).filter(|text| !text.contains(&0))?),
                _ => return None,
            }
            position += c_int::from(rest[at + 1] != b'%');
            rest = &rest[at + 2..];
        }
        result.push(rest);
        result.finish();
        Some(())
    }
}

/// string.find(subject, pattern [, start [, is_plain]]): the first and last position of the match, and its captures.
pub unsafe extern "C-unwind" fn find(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this.
    unsafe {
        let call = Call::new(state);
        let (subject, pattern) = (call.string(1), call.string(2));
        let from = start_offset(state, subject);
        let push_positions = |found: Range<usize>| {
            push_position(state, found.start);
            ffi::lua_pushinteger(state, found.end as ffi::lua_Integer);
            2
        };
        let is_special =
            |byte: &u8| matches!(byte, b'^' | b'$' | b'*' | b'+' | b'?' | b'.' | b'(' | b'[' | b'%' | b'-');
        let count = if ffi::lua_toboolean(state, 4) != 0 || !until_nul(pattern).iter().any(is_special) {
            let offset = match pattern {
                [byte] => memchr::memchr(*byte, &subject[from..]),
                _ => memchr::memmem::find(&subject[from..], pattern),
            };
            offset.map(|offset| push_positions(from + offset..from + offset + pattern.len()))
        } else {
            let (pattern, is_anchored) = strip_anchor(pattern);
            let mut matcher = or_raise(call, Matcher::new(subject, pattern, call.watchdog));
            let found = or_raise(call, matcher.find(from, is_anchored));
            found.map(|found| push_positions(found) + push_captures(state, &matcher, None))
        };
        count.unwrap_or_else(|| push_nil(state))
    }
}

/// string.match(subject, pattern [, start]): the captures of the first match.
pub unsafe extern "C-unwind" fn first_match(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this.
    unsafe {
        let call = Call::new(state);
        let (subject, (pattern, is_anchored)) = (call.string(1), strip_anchor(call.string(2)));
        let from = start_offset(state, subject);
        let mut matcher = or_raise(call, Matcher::new(subject, pattern, call.watchdog));
        match or_raise(call, matcher.find(from, is_anchored)) {
            Some(found) => push_captures(state, &matcher, Some(found)),
            None => push_nil(state),
        }
    }
}

/// string.gmatch(subject, pattern): a function that returns the captures of the next match.
pub unsafe extern "C-unwind" fn gmatch(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this. Reading the arguments has turned numbers into strings.
    unsafe {
        let call = Call::new(state);
        or_raise(call, Matcher::new(call.string(1), call.string(2), call.watchdog));
        ffi::lua_settop(state, 2);
        ffi::lua_pushinteger(state, 0);
        ffi::lua_pushcclosure(state, next_match, 3);
        1
    }
}

/// The function that `gmatch` returns. Upvalues: the subject, the pattern, and the offset at which the search goes on.
unsafe extern "C-unwind" fn next_match(state: *mut lua_State) -> c_int {
    let [subject, pattern, offset] = [1, 2, 3].map(ffi::lua_upvalueindex);
    // SAFETY: Lua calls this with the upvalues that `gmatch` has given it.
    unsafe {
        let call = Call::new(state);
        let mut matcher = or_raise(call, Matcher::new(call.string(subject), call.string(pattern), call.watchdog));
        let from = ffi::lua_tointeger_(state, offset) as usize;
        let Some(found) = or_raise(call, matcher.find(from, false)) else { return 0 };
        ffi::lua_pushinteger(state, found.end.max(found.start + 1) as ffi::lua_Integer);
        ffi::lua_replace(state, offset);
        push_captures(state, &matcher, Some(found))
    }
}

/// string.gsub(subject, pattern, replacement [, count_max]): the new string, and the number of matches.
pub unsafe extern "C-unwind" fn gsub(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls this. Each step of the loop leaves the stack as it was.
    unsafe {
        let call = Call::new(state);
        let (subject, (pattern, is_anchored)) = (call.string(1), strip_anchor(call.string(2)));
        let count_max = call.int_or(4, c_int::MAX).min(if is_anchored { 1 } else { c_int::MAX });
        let template = match ffi::lua_type(state, 3) {
            ffi::LUA_TSTRING | ffi::LUA_TNUMBER => Some(call.string(3)),
            ffi::LUA_TFUNCTION | ffi::LUA_TTABLE => None,
            _ => call.fail_argument(3, c"string/function/table expected"),
        };
        let mut matcher = or_raise(call, Matcher::new(subject, pattern, call.watchdog));
        let mut result = Buffer::new(call);
        let (mut count, mut from, mut copied) = (0, 0, 0);
        while count < count_max
            && let Some(found) = or_raise(call, matcher.find(from, is_anchored))
        {
            result.push(&subject[copied..found.start]);
            (count, from, copied) = (count + 1, found.end.max(found.start + 1), found.end);
            match template {
                Some(template) => append_template(state, &matcher, found, template, &mut result),
                None => append_looked_up(state, &matcher, found, &mut result),
            }
        }
        if count == 0 {
            ffi::lua_pushvalue(state, 1);
        } else {
            result.push(&subject[copied..]);
            result.finish();
        }
        ffi::lua_pushinteger(state, count.into());
        2
    }
}

/// Appends a replacement string, in which `%0` stands for the match and `%1` to `%9` for its captures.
///
/// # Safety
/// As for [`Call::new`].
unsafe fn append_template(
    state: *mut lua_State,
    matcher: &Matcher<'_>,
    found: Range<usize>,
    mut template: &[u8],
    result: &mut Buffer<'_>,
) {
    while let Some(at) = template.iter().position(|byte| *byte == b'%') {
        result.push(&template[..at]);
        // After a `%` at the end, Lua reads the zero byte that ends the string.
        match template.get(at + 1).copied().unwrap_or(0) {
            b'0' => result.push(&matcher.subject[found.clone()]),
            // SAFETY: as above. The capture stays on the stack while it is read.
            digit @ b'1'..=b'9' => unsafe {
                let call = Call::new(state);
                call.step();
                push_capture(state, matcher, usize::from(digit - b'1'), found.clone());
                result.push(call.string(-1));
                ffi::lua_pop(state, 1);
            },
            other => result.push(&[other]),
        }
        template = template.get(at + 2..).unwrap_or_default();
    }
    result.push(template);
}

/// Appends what the third argument, a function or a table, has for a match. For nil or false, the match stays.
///
/// # Safety
/// As for [`Call::new`].
unsafe fn append_looked_up(state: *mut lua_State, matcher: &Matcher<'_>, found: Range<usize>, result: &mut Buffer<'_>) {
    // SAFETY: as above. The value stays on the stack while it is read.
    unsafe {
        let call = Call::new(state);
        call.step();
        if ffi::lua_isfunction(state, 3) != 0 {
            ffi::lua_pushvalue(state, 3);
            ffi::lua_call(state, push_captures(state, matcher, Some(found.clone())), 1);
        } else {
            push_capture(state, matcher, 0, found.clone());
            ffi::lua_gettable_(state, 3);
        }
        if ffi::lua_toboolean(state, -1) == 0 {
            result.push(&matcher.subject[found]);
        } else if ffi::lua_isstring(state, -1) != 0 {
            result.push(call.string(-1));
        } else {
            ffi::luaL_error(state, c"invalid replacement value (a %s)".as_ptr(), ffi::luaL_typename(state, -1));
        }
        ffi::lua_pop(state, 1);
    }
}

/// Pushes all captures of the last match, or `whole` if it has none. Returns the number of values.
///
/// # Safety
/// As for [`Call::new`].
unsafe fn push_captures(state: *mut lua_State, matcher: &Matcher<'_>, whole: Option<Range<usize>>) -> c_int {
    let count = matcher.captures().len().max(usize::from(whole.is_some()));
    let whole = whole.unwrap_or_default();
    // SAFETY: as above. The stack gets room for the values, and for an error.
    unsafe {
        ffi::luaL_checkstack_(state, count as c_int + 3, c"too many captures".as_ptr());
        (0..count).for_each(|index| push_capture(state, matcher, index, whole.clone()));
    }
    count as c_int
}

/// Pushes the capture with this index, from 0. In a pattern without captures, the `whole` match counts as the first.
///
/// # Safety
/// As for [`Call::new`].
unsafe fn push_capture(state: *mut lua_State, matcher: &Matcher<'_>, index: usize, whole: Range<usize>) {
    // SAFETY: as above.
    unsafe {
        match matcher.captures().get(index) {
            None if index == 0 => push_text(state, &matcher.subject[whole]),
            None => Call::new(state).fail(c"invalid capture index"),
            Some(Capture::Open(_)) => Call::new(state).fail(c"unfinished capture"),
            Some(&Capture::Position(offset)) => push_position(state, offset),
            Some(&Capture::Text(start, end)) => push_text(state, &matcher.subject[start..end]),
        }
    }
}

/// Pushes an offset as a position, which counts from 1.
///
/// # Safety
/// The stack has room for a value.
unsafe fn push_position(state: *mut lua_State, offset: usize) {
    // SAFETY: as above.
    unsafe { ffi::lua_pushinteger(state, offset as ffi::lua_Integer + 1) }
}

/// Pushes nil as the only result.
///
/// # Safety
/// The stack has room for a value.
unsafe fn push_nil(state: *mut lua_State) -> c_int {
    // SAFETY: as above.
    unsafe { ffi::lua_pushnil(state) };
    1
}

/// The offset in the subject for the third argument: a position that counts from the end if it is negative.
///
/// # Safety
/// As for [`Call::new`].
unsafe fn start_offset(state: *mut lua_State, subject: &[u8]) -> usize {
    // SAFETY: as above.
    let position = unsafe { ffi::luaL_optinteger(state, 3, 1) };
    let distance = position.unsigned_abs() as usize;
    if position < 0 { subject.len().saturating_sub(distance) } else { distance.saturating_sub(1).min(subject.len()) }
}

/// The pattern without a `^` at its start, and whether it had one.
fn strip_anchor(pattern: &[u8]) -> (&[u8], bool) {
    pattern.strip_prefix(b"^").map_or((pattern, false), |rest| (rest, true))
}

#[inline]
fn or_raise<T>(call: Call<'_>, result: Result<T, Error>) -> T {
    match result {
        Ok(value) => value,
        Err(Error::Invalid(text)) => call.fail(text),
        Err(Error::Killed) => call.leave(Killed),
    }
}
