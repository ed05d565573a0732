//! Links the targets as slotcore's own `build.rs` links the program, so that Lua makes its strings with
//! `src/script/strings.rs`. Cargo does not pass such an argument on to dependent packages.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-link-arg=-Wl,--wrap=luaS_newlstr");
}
