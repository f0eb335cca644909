//! The agent whose state the history checker reads.

use anyhow::Result;

use super::{NOTHING, with_imports};

/// The digits of a count.
pub const DIGITS: usize = 8;

/// How a recorder passes each content on, durably.
#[derive(Clone, Copy, Debug)]
pub enum Next<'a> {
    /// An inform to this agent or `topic:NAME`.
    Send(&'a str),
    /// A call of this recorder, which receives nothing else. The reaction traps unless the reply is its own count.
    Ask(&'a str),
}

/// For each request or inform: adds one to the key `count`, sets a key of that count and the content, passes the content on, and
/// replies to a request with the count.
///
/// # Errors
/// The generated text is not valid WebAssembly.
pub fn recorder(next: Option<Next<'_>>) -> Result<Vec<u8>> {
    let (content, length) = (
        "(i32.load offset=96 (local.get $m))",
        "(i32.load offset=100 (local.get $m))",
    );
    let or_trap = "(if (i32.load8_u (i32.const 256)) (then unreachable))";
    let (receiver, performative, function, check) = match next {
        None => ("", 0, "", ""),
        Some(Next::Send(receiver)) => (receiver, 2, "send", ""),
        Some(Next::Ask(receiver)) => {
            let check = "(if (i64.ne (i64.load (i32.load (i32.const 360))) (i64.load (i32.const 8192))) (then unreachable))";
            (receiver, 0, "ask", check)
        }
    };
    let forward = next.map_or_else(String::new, |_| {
        format!(
            "(i32.store8 (i32.const 1280) (i32.const {performative}))
             (i32.store (i32.const 1284) (i32.const 4200)) (i32.store (i32.const 1288) (i32.const {}))
             (i32.store (i32.const 1360) (i32.const 2064)) (i32.store (i32.const 1364) (i32.const 10))
             (i32.store (i32.const 1368) {content}) (i32.store (i32.const 1372) {length})
             (i32.store16 (i32.const 1376) (i32.const 0x0101))
             (call ${function} (i32.const 1280) (i32.const 256)) {or_trap} {check}",
            receiver.len()
        )
    });
    let body = format!(
        "(if (i32.and (i32.load8_u offset=8 (local.get $m)) (i32.const -3)) (then (return {NOTHING})))
         (call $get (i32.const 4096) (i32.const 5) (i32.const 256)) {or_trap}
         (memory.copy (i32.const 8192) (select (i32.load (i32.const 264)) (i32.const 4104) (i32.load8_u (i32.const 260))) (i32.const 8))
         ;; Adds one to the decimal digits, from the last.
         (local.set $i (i32.const 8200))
         (loop $carry
           (local.set $i (i32.sub (local.get $i) (i32.const 1)))
           (local.set $n (i32.add (i32.load8_u (local.get $i)) (i32.const 1)))
           (i32.store8 (local.get $i) (select (i32.const 48) (local.get $n) (i32.eq (local.get $n) (i32.const 58))))
           (br_if $carry (i32.eq (local.get $n) (i32.const 58))))
         (memory.copy (i32.const 8200) {content} {length})
         (call $set (i32.const 4096) (i32.const 5) (i32.const 8192) (i32.const 8) (i32.const 256)) {or_trap}
         (call $set (i32.const 8192) (i32.add {length} (i32.const 8)) (i32.const 8192) (i32.const 0) (i32.const 256)) {or_trap}
         {forward}
         (if (i32.load8_u offset=8 (local.get $m)) (then (return {NOTHING})))
         (call $reply (local.get $m) (i32.const 8192) (i32.const 8))"
    );
    let items = format!(
        r#"(data (i32.const 4096) "count") (data (i32.const 4104) "00000000") (data (i32.const 4200) {receiver:?})"#
    );
    let imports = match next {
        Some(Next::Ask(_)) => {
            r#"(import "caxton:agent/calls@0.1.0" "ask" (func $ask (param i32 i32)))"#
        }
        Some(Next::Send(_)) | None => {
            r#"(import "caxton:agent/messaging@0.1.0" "send" (func $send (param i32 i32)))"#
        }
    };
    with_imports(imports, "(memory (export \"memory\") 2)", &items, &body)
}
