//! Has the linker put our way to make a string in the place of Lua's own (`src/script/strings.rs`), and tells the program
//! which block sizes mimalloc is built with (`.cargo/config.toml`, `src/base/block_size.rs`) and whether it is a build for
//! tests (`src/base/assertions.rs`).

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-link-arg=-Wl,--wrap=luaS_newlstr");
    println!("cargo::rustc-check-cfg=cfg(fine_blocks, system_allocator, test_build)");
    if env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo::rustc-cfg=test_build");
    }
    let own_flags = if env::var("HOST") == env::var("TARGET") { "HOST_CFLAGS" } else { "TARGET_CFLAGS" };
    for name in ["CFLAGS", own_flags] {
        println!("cargo::rerun-if-env-changed={name}");
        if env::var(name).is_ok_and(|flags| flags.split_whitespace().any(|flag| flag == "-DMI_MAX_ALIGN_SIZE=8")) {
            println!("cargo::rustc-cfg=fine_blocks");
        }
    }
}
