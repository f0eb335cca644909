// Verifies signed heads (C2SP tlog-checkpoint) and proofs of inclusion (RFC 9162, section 2.1.3.2) in the browser.
"use strict";

(() => {
  const utf8 = (text) => new TextEncoder().encode(text);
  const base64 = (text) => Uint8Array.from(atob(text), (letter) => letter.charCodeAt(0));
  const unhex = (text) => Uint8Array.from(text.match(/../g), (pair) => parseInt(pair, 16));
  const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
  const hash = async (...parts) => new Uint8Array(await crypto.subtle.digest("SHA-256", Uint8Array.from(parts.flatMap((part) => [...part]))));

  // The size and the root of a head that `key` has signed.
  async function open({ note, key }) {
    const end = note.lastIndexOf("\n\n") + 1;
    const text = note.slice(0, end);
    const [name, , ...encoded] = key.split("+");
    const verifier = await crypto.subtle.importKey("raw", base64(encoded.join("+")).slice(1), "Ed25519", false, ["verify"]);
    const signature = note.slice(end + 1).split("\n").map((line) => line.split(" ")).find((words) => words[1] === name)?.[2];
    if (!signature || !(await crypto.subtle.verify("Ed25519", verifier, base64(signature).slice(4), utf8(text)))) {
      throw new Error(`the signature of ${name} is not valid`);
    }
    const [, size, root] = text.split("\n");
    return { size: BigInt(size), root: hex(base64(root)) };
  }

  async function verifyEvent(proof) {
    const { size, root } = await open(proof);
    const { line, leaf, sequence } = proof.event;
    let node = line === undefined ? unhex(leaf) : await hash([0], utf8(line));
    let [index, last] = [BigInt(sequence), size - 1n];
    let isValid = index <= last;
    for (const sibling of proof.hashes.map(unhex)) {
      isValid &&= last > 0n;
      if (index & 1n || index === last) {
        node = await hash([1], sibling, node);
        while (index > 0n && !(index & 1n)) [index, last] = [index >> 1n, last >> 1n];
      } else {
        node = await hash([1], node, sibling);
      }
      [index, last] = [index >> 1n, last >> 1n];
    }
    if (!isValid || last !== 0n || hex(node) !== root) throw new Error("the head does not include this event");
    return `the key has signed a log of ${size} events that includes this one`;
  }

  async function verifyHeads(heads) {
    if (heads.length === 0) throw new Error("no node has reported its head");
    for (const head of heads) {
      const { size, root } = await open(head);
      if (size !== BigInt(head.size) || root !== head.root) throw new Error("the table differs from a signed head");
    }
    return `each key has signed its head (${heads.length} in all). The table says how many stored events each node has compared with it, and when`;
  }

  document.querySelectorAll("[data-proof]").forEach(async (element) => {
    const proof = JSON.parse(element.dataset.proof);
    try {
      element.textContent = `Verified in this browser: ${await (proof.heads ? verifyHeads(proof.heads) : verifyEvent(proof))}.`;
      element.className = "note good";
    } catch (error) {
      const isUnsupported = error.name === "NotSupportedError";
      element.textContent = isUnsupported ? "This browser cannot verify Ed25519 signatures." : `Verification failed: ${error.message}.`;
      element.className = isUnsupported ? "note warning" : "note bad";
    }
  });
})();
