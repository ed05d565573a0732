//! Follows the declared keys and `redis.call` through the variables and functions of a source.
//!
//! The order of statements is ignored: a variable stands for all values that it ever gets, and a parameter for the
//! arguments of all calls. What is known only grows from pass to pass, until a pass adds nothing.
//!
//! Tables and the results of functions are not followed. A value that goes there *escapes*, and the worst is assumed: the
//! table of keys is changed, `redis.call` is called with anything, and so is a function of the source. The proof counts on
//! the globals being read-only (`script/prelude.lua`).

use std::collections::BTreeMap;

use super::Reach;
use super::commands::{has_single_key, reach_of_call};

/// With these globals, code can reach `redis` or the keys without naming them, or keep a key for a later call.
const REFLECTION: [&[u8]; 6] = [b"_G", b"getfenv", b"setfenv", b"load", b"loadstring", b"coroutine"];
/// The proof is given up after so many steps, which take some ten milliseconds. A step compares two names or values.
const STEPS_MAX: usize = 1 << 22;
/// The number of the function that is the source itself.
const MAIN: usize = 0;

/// What kind of source is read.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Source {
    #[default]
    Script,
    Library,
}

/// What is known of a value. Each variant also stands for `nil` and `false`, with which any use as a key fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Value<'s> {
    #[default]
    Nothing,
    /// A declared key.
    Key,
    /// A string that begins with a declared key.
    ExtendedKey,
    /// The table of the declared keys.
    Keys,
    /// One of the results of `ipairs` or `pairs` for that table.
    KeysIterator,
    /// This string, or the number with these digits.
    Text(&'s [u8]),
    /// The name of one of several commands whose first argument is their only key.
    SingleKeyCommand,
    /// The table `redis`.
    Redis,
    /// `redis.call` or `redis.pcall`.
    RedisCall,
    /// `redis.register_function`.
    Register,
    /// Another global, such as `unpack` or `table`.
    Global(&'s [u8]),
    /// A function of a standard library that neither keeps nor changes its first argument.
    Reader,
    /// `table.remove`.
    Remove,
    /// The function of the source with this number.
    Function(usize),
    Other,
}

/// The values of a list of expressions.
#[derive(Default)]
pub(super) struct Values<'s> {
    pub listed: Vec<Value<'s>>,
    /// All further ones, if the last expression is a call or `...`.
    pub rest: Value<'s>,
}

impl<'s> Values<'s> {
    pub fn get(&self, index: usize) -> Value<'s> {
        self.listed.get(index).copied().unwrap_or(self.rest)
    }

    fn skip(&self, count: usize) -> Values<'s> {
        Values { listed: self.listed.iter().skip(count).copied().collect(), rest: self.rest }
    }
}

struct Variable<'s> {
    value: Value<'s>,
    /// The function that declares it.
    function: usize,
}

#[derive(Default)]
struct Function {
    /// The numbers of these variables.
    parameters: Vec<usize>,
    /// Of its body, and of the functions that it calls by name.
    reach: Reach,
    /// Any other function may call it.
    has_escaped: bool,
}

/// What the passes through one source have found. Variables and functions are numbered in the order of the source.
#[derive(Default)]
pub(super) struct Flow<'s> {
    source: Source,
    variables: Vec<Variable<'s>>,
    functions: Vec<Function>,
    /// How many of these this pass has met.
    variables_count: usize,
    functions_count: usize,
    /// The function whose body is being read.
    current: usize,
    /// The callbacks of a library in this pass, with their names if those are known.
    registered: Vec<(Option<&'s [u8]>, usize)>,
    have_keys_escaped: bool,
    has_redis_escaped: bool,
    /// Then `..` may call a function, whose result can be anything.
    has_metatables: bool,
    /// This pass has found something new.
    has_changed: bool,
    /// Of all passes.
    steps_count: usize,
}

/// Passes and their result.
impl<'s> Flow<'s> {
    pub fn new(source: Source) -> Flow<'s> {
        Flow { source, functions: vec![Function::default()], functions_count: 1, current: MAIN, ..Flow::default() }
    }

    pub fn begin_pass(&mut self) {
        self.variables_count = 0;
        self.functions_count = 1;
        self.registered.clear();
        self.has_changed = false;
    }

    /// Counts steps. `None` if there have been too many.
    pub fn spend(&mut self, steps_count: usize) -> Option<()> {
        self.steps_count += steps_count;
        (self.steps_count <= STEPS_MAX).then_some(())
    }

    /// Whether another pass could not change the result.
    pub fn is_settled(&self) -> bool {
        !self.has_changed || self.has_redis_escaped
    }

    pub fn reach_of_script(&self) -> Reach {
        self.functions[MAIN].reach.max(self.reach_of_escaped())
    }

    /// The reach of the library's function with each of these names.
    pub fn reach_of_functions<'n>(&self, names: impl Iterator<Item = &'n [u8]>) -> Vec<Reach> {
        let mut of_any = self.reach_of_escaped();
        let mut by_name: BTreeMap<&[u8], Reach> = BTreeMap::new();
        for (name, function) in &self.registered {
            let reach = match name {
                Some(name) => by_name.entry(name).or_default(),
                None => &mut of_any,
            };
            *reach = self.functions[*function].reach.max(*reach);
        }
        names.map(|name| by_name.get(name).copied().unwrap_or_default().max(of_any)).collect()
    }

    fn reach_of_escaped(&self) -> Reach {
        let escaped = self.functions.iter().filter(|function| function.has_escaped);
        let reach = escaped.map(|function| function.reach).max().unwrap_or_default();
        if self.has_redis_escaped { Reach::WholeNode } else { reach }
    }
}

/// Variables and functions.
impl<'s> Flow<'s> {
    /// Meets the next local variable, and returns its number.
    pub fn declare(&mut self, value: Value<'s>) -> usize {
        let variable = self.variables_count;
        self.variables_count += 1;
        if variable == self.variables.len() {
            self.variables.push(Variable { value: Value::Nothing, function: self.current });
        }
        self.widen(variable, value);
        variable
    }

    pub fn assign(&mut self, variable: usize, value: Value<'s>) {
        self.widen(variable, value);
        self.read(variable);
    }

    pub fn read(&mut self, variable: usize) -> Value<'s> {
        let Variable { value, function } = self.variables[variable];
        let is_of_call = matches!(value, Value::Key | Value::ExtendedKey | Value::Keys | Value::KeysIterator);
        // In a library, a variable of an outer function may still hold the keys of an earlier request.
        if is_of_call && self.source == Source::Library && function != self.current {
            self.widen(variable, Value::Other);
        }
        self.variables[variable].value
    }

    pub fn global(&mut self, name: &'s [u8]) -> Value<'s> {
        match name {
            b"KEYS" if self.source == Source::Script => return Value::Keys,
            b"redis" | b"server" => return Value::Redis,
            b"setmetatable" | b"getmetatable" => self.has_changed |= !std::mem::replace(&mut self.has_metatables, true),
            _ => self.has_redis_escaped |= REFLECTION.contains(&name),
        }
        Value::Global(name)
    }

    /// Begins the body of the next function. Returns the function around it, for [`Flow::leave_function`].
    pub fn enter_function(&mut self) -> usize {
        if self.functions_count == self.functions.len() {
            self.functions.push(Function::default());
        }
        self.functions_count += 1;
        std::mem::replace(&mut self.current, self.functions_count - 1)
    }

    /// Like [`Flow::declare`], for the next parameter of the function that has just begun.
    pub fn declare_parameter(&mut self) -> usize {
        if self.variables_count == self.variables.len() {
            self.functions[self.current].parameters.push(self.variables_count);
        }
        self.declare(if self.functions[self.current].has_escaped { Value::Other } else { Value::Nothing })
    }

    /// Ends the body of a function, and returns that function.
    pub fn leave_function(&mut self, outer: usize) -> Value<'s> {
        Value::Function(std::mem::replace(&mut self.current, outer))
    }

    fn widen(&mut self, variable: usize, value: Value<'s>) {
        let old = self.variables[variable].value;
        let new = self.either(old, value);
        self.variables[variable].value = new;
        self.has_changed |= new != old;
    }

    fn raise_reach(&mut self, reach: Reach) {
        let own = &mut self.functions[self.current].reach;
        self.has_changed |= *own < reach;
        *own = reach.max(*own);
    }
}

/// Operations.
impl<'s> Flow<'s> {
    /// Notes that a value goes where it is not followed. Returns what is known of values that come from there.
    pub fn escape(&mut self, value: Value<'s>) -> Value<'s> {
        match value {
            Value::Keys | Value::KeysIterator => {
                self.has_changed |= !std::mem::replace(&mut self.have_keys_escaped, true);
            }
            Value::Redis | Value::RedisCall => self.has_redis_escaped = true,
            Value::Function(function) => {
                self.has_changed |= !std::mem::replace(&mut self.functions[function].has_escaped, true);
            }
            _ => {}
        }
        Value::Other
    }

    pub fn escape_all(&mut self, values: &Values<'s>) -> Value<'s> {
        values.listed.iter().for_each(|value| _ = self.escape(*value));
        self.escape(values.rest)
    }

    /// A value that is one of these two.
    pub fn either(&mut self, one: Value<'s>, other: Value<'s>) -> Value<'s> {
        let is_command = |value| match value {
            Value::Text(name) => has_single_key(name),
            _ => value == Value::SingleKeyCommand,
        };
        match (one, other) {
            _ if one == other => one,
            (Value::Nothing, value) | (value, Value::Nothing) => value,
            (Value::Key, Value::ExtendedKey) | (Value::ExtendedKey, Value::Key) => Value::ExtendedKey,
            _ if is_command(one) && is_command(other) => Value::SingleKeyCommand,
            _ => {
                self.escape(one);
                self.escape(other)
            }
        }
    }

    /// `left .. right`.
    pub fn concatenate(&mut self, left: Value<'s>, right: Value<'s>) -> Value<'s> {
        self.escape(right);
        match left {
            Value::Nothing if !self.has_metatables => Value::Nothing,
            Value::Key | Value::ExtendedKey if !self.has_metatables => Value::ExtendedKey,
            _ => self.escape(left),
        }
    }

    /// `table[key]`, to be read.
    pub fn index(&mut self, table: Value<'s>, key: Value<'s>) -> Value<'s> {
        self.escape(key);
        match (table, key) {
            (Value::Nothing, _) => Value::Nothing,
            (Value::Keys, _) => self.declared_key(),
            (Value::Redis, Value::Text(b"call" | b"pcall")) => Value::RedisCall,
            (Value::Redis, Value::Text(b"register_function")) => Value::Register,
            (Value::Redis, Value::Text(_)) => Value::Other,
            (Value::Global(b"table"), Value::Text(b"getn" | b"concat")) => Value::Reader,
            (Value::Global(b"table"), Value::Text(b"remove")) => Value::Remove,
            _ => self.escape(table),
        }
    }

    /// The second variable of `for ... in iterator`.
    pub fn iterate(&mut self, iterator: &Values<'s>) -> Value<'s> {
        match (iterator.listed.as_slice(), iterator.rest) {
            ([], Value::Nothing) => Value::Nothing,
            ([], Value::KeysIterator) => self.declared_key(),
            _ => self.escape_all(iterator),
        }
    }

    /// Returns what is known of each result of a call.
    pub fn call(&mut self, callee: Value<'s>, arguments: &Values<'s>) -> Value<'s> {
        if callee != Value::Global(b"pcall") {
            return self.call_directly(callee, arguments);
        }
        let result = self.call_directly(arguments.get(0), &arguments.skip(1));
        self.escape(result)
    }

    /// `redis.register_function`.
    pub fn register(&mut self, name: Value<'s>, callback: Value<'s>) {
        self.escape(name);
        let Value::Function(function) = callback else {
            self.escape(callback);
            return;
        };
        let name = if let Value::Text(name) = name { Some(name) } else { None };
        self.registered.push((name, function));
        // Without parameters it can find its keys only in `...`, and then nothing counts on them.
        if !self.functions[function].parameters.is_empty() {
            self.pass_arguments(function, &Values { listed: vec![Value::Keys], rest: Value::Other });
        }
    }

    fn call_directly(&mut self, callee: Value<'s>, arguments: &Values<'s>) -> Value<'s> {
        let result = match (callee, arguments.get(0)) {
            (Value::Nothing, _) => return Value::Nothing,
            (Value::RedisCall, _) => {
                self.raise_reach(reach_of_call(arguments));
                return Value::Other;
            }
            (Value::Function(function), _) => {
                self.pass_arguments(function, arguments);
                self.raise_reach(self.functions[function].reach);
                return Value::Other;
            }
            (Value::Register, name) => {
                self.register(name, arguments.get(1));
                return Value::Other;
            }
            (Value::Global(b"ipairs" | b"pairs" | b"unpack") | Value::Remove, Value::Nothing) => Value::Nothing,
            (Value::Global(b"ipairs" | b"pairs"), Value::Keys) => Value::KeysIterator,
            (Value::Global(b"unpack") | Value::Remove, Value::Keys) => self.declared_key(),
            (Value::Global(b"type") | Value::Reader, _) => Value::Other,
            (_, first) => {
                self.escape(callee);
                self.escape(first)
            }
        };
        self.escape_all(&arguments.skip(1));
        result
    }

    fn pass_arguments(&mut self, function: usize, arguments: &Values<'s>) {
        let count = self.functions[function].parameters.len();
        self.steps_count += 4 * count;
        for index in 0..count {
            self.widen(self.functions[function].parameters[index], arguments.get(index));
        }
        // The function may find these in `...`.
        self.escape_all(&arguments.skip(count));
    }

    fn declared_key(&self) -> Value<'s> {
        if self.have_keys_escaped { Value::Other } else { Value::Key }
    }
}
