//! Programs for tests that narrow their rights, delegate them or act for the sender of a message.

use std::fmt::Write as _;

use anyhow::Result;

use super::{NOTHING, with_imports};

/// The flat parameters of a `narrowing`: a list of rights, an expiry, performatives, bytes, and whether it applies to
/// this conversation only.
const NARROWING: &str = "i32 i32 i32 i32 i64 i32 i32 i32 i32 i64 i32";
/// The address of the first literal: above everything that `guest` stores, below its heap.
const LITERALS: usize = 4_096;
/// Returns the error if the call before failed: an error has the layout of a result.
const OR_FAIL: &str = "(if (i32.load8_u (i32.const 512)) (then (return (i32.const 512))))";

/// What a program does with an `inform`, in this order. At the first action that is denied it fails with the reason.
#[derive(Clone, Copy, Debug)]
pub enum Action<'a> {
    /// Narrows its rights to this one.
    Narrow(&'a str),
    /// Delegates this right to this agent, for this conversation only.
    Delegate(&'a str, &'a str),
    /// Acts for the sender.
    ActForSender,
    /// Forwards the content to this agent.
    Send(&'a str),
    /// The same, at most once.
    Notify(&'a str),
}

/// A program that performs these actions on each `inform` and ignores other messages.
///
/// # Errors
/// The generated text is not valid WebAssembly.
pub fn scripted(actions: &[Action<'_>]) -> Result<Vec<u8>> {
    let imports = format!(
        r#"(import "caxton:agent/messaging@0.1.0" "send" (func $send (param i32 i32)))
        (import "caxton:agent/authority@0.1.0" "narrow" (func $narrow (param {NARROWING} i32)))
        (import "caxton:agent/authority@0.1.0" "delegate" (func $delegate (param i32 i32 {NARROWING} i32)))
        (import "caxton:agent/authority@0.1.0" "act-for-sender" (func $act (param i32)))"#
    );
    let mut literals = Literals::default();
    let mut body = format!(
        "(if (i32.ne (i32.load8_u offset=8 (local.get $m)) (i32.const 2)) (then (return {NOTHING})))"
    );
    for action in actions {
        let call = match action {
            Action::Narrow(right) => {
                let less = literals.narrowing(right, false);
                format!("(call $narrow {less} (i32.const 512))")
            }
            Action::Delegate(to, right) => {
                let (to, less) = (literals.text(to), literals.narrowing(right, true));
                format!("(call $delegate {to} {less} (i32.const 512))")
            }
            Action::ActForSender => "(call $act (i32.const 512))".to_owned(),
            Action::Send(to) | Action::Notify(to) => format!(
                "(i32.store8 (i32.const 1024) (i32.const 2))
                (call $two (i32.const 1028) {})
                (call $two (i32.const 1104) (i32.const 2064) (i32.const 10))
                (call $two (i32.const 1112)
                  (i32.load offset=96 (local.get $m)) (i32.load offset=100 (local.get $m)))
                (i32.store8 (i32.const 1120) (i32.const {}))
                (call $send (i32.const 1024) (i32.const 512))",
                literals.text(to),
                u8::from(matches!(action, Action::Notify(_)))
            ),
        };
        body.push_str(&call);
        body.push_str(OR_FAIL);
    }
    body.push_str(NOTHING);
    let items = format!(
        "{}
        (func $two (param $to i32) (param $at i32) (param $length i32)
          (i32.store (local.get $to) (local.get $at))
          (i32.store offset=4 (local.get $to) (local.get $length)))",
        literals.items
    );
    with_imports(&imports, "(memory (export \"memory\") 2)", &items, &body)
}

/// Literals in the program's memory.
#[derive(Default)]
struct Literals {
    items: String,
    used: usize,
}

impl Literals {
    /// Address and length of a text.
    fn text(&mut self, text: &str) -> String {
        let at = self.put(text.as_bytes());
        format!("(i32.const {at}) (i32.const {})", text.len())
    }

    /// A `narrowing` to one right.
    fn narrowing(&mut self, right: &str, is_for_conversation: bool) -> String {
        let at = self.put(right.as_bytes());
        let entry = [at, right.len()].map(|word| u32::try_from(word).unwrap_or(u32::MAX));
        let list = self.put(entry.map(u32::to_le_bytes).as_flattened());
        format!(
            "(i32.const 1) (i32.const {list}) (i32.const 1) (i32.const 0) (i64.const 0)
            (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i64.const 0) (i32.const {})",
            u8::from(is_for_conversation)
        )
    }

    fn put(&mut self, bytes: &[u8]) -> usize {
        let at = LITERALS + self.used;
        self.used += bytes.len().next_multiple_of(8);
        let mut escaped = String::new();
        for byte in bytes {
            let _never_fails = write!(escaped, "\\{byte:02x}");
        }
        self.items
            .push_str(&format!("(data (i32.const {at}) \"{escaped}\")"));
        at
    }
}
