// Turns the `async` functions of a bundle into generators, because QuickJS cannot run them: see src/engine/jobs.js.
//
// esbuild converts them, and two faults of its result are corrected here. Each correction keeps the lines of the code.

/**
 * After `return()`, an async generator answers each `await` with another `return()`, and so skips the rest of a `finally`
 * block. That is right only for the `await` of a `yield*`, which `[1]` marks.
 */
const RESUME_AS_RETURN = /(?<=resume\()k\d* === "return"(?= \? k\d* : "next", (v\d*)\[1\])/g;

/**
 * The code without `async` functions, and short: QuickJS keeps the source of each function, and that of a nested one again.
 * @param {{ transform(code: string, options: object): Promise<{ code: string, map: string }> }} esbuild
 * @param {string} code With its source map.
 * @param {{ format?: string, define?: Record<string, string> }} [more] That of the result; expressions that replace names.
 */
export async function lower(esbuild, code, { format = 'esm', define = {} } = {}) {
  const options = { format: 'esm', sourcesContent: false, logLevel: 'silent' };
  const supported = { 'async-await': false, 'async-generator': false, 'for-await': false };
  const convert = (/** @type {string} */ text) =>
    esbuild.transform(text, { ...options, supported, define, sourcemap: 'inline' });
  // esbuild cannot convert an `await` outside functions. In a function, the whole source is kept twice more.
  const converted = await convert(code).catch(() => convert(`globalThis.caxtonLoading = (async () => {${code}\n})();`));
  const corrected = withThisForSuper(converted.code).replace(RESUME_AS_RETURN, '$& && $1[1]');
  // Not `minifySyntax`: it joins statements, and QuickJS often knows only the statement of an exception.
  const short = { minifyWhitespace: true, minifyIdentifiers: true, lineLimit: 1000 };
  return esbuild.transform(corrected, { ...options, ...short, format, sourcemap: 'external' });
}

/**
 * An async arrow function gets no `this` if it only names `super`. The blocks around a line are found by their indentation.
 * @param {string} code
 */
function withThisForSuper(code) {
  const lines = code.split('\n');
  /** The lines that have opened the blocks around this one. @type {{ number: number, depth: number }[]} */
  const blocks = [];
  for (const [number, line] of lines.entries()) {
    const depth = line.search(/\S|$/);
    while ((blocks.at(-1)?.depth ?? -1) >= depth) blocks.pop();
    if (/\b__super(Get|Set|Wrapper)\d*\(/.test(line)) {
      for (const { number } of blocks) lines[number] = lines[number].replace(/(?<=\b__async\d*\()null/, 'this');
    }
    blocks.push({ number, depth });
  }
  return lines.join('\n');
}
