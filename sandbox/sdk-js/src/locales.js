// The engine has no `Intl`, and its methods ignore a locale and options. A swapped date or a time in the wrong zone would
// reach a customer, so they throw instead. Without these arguments the standard leaves the result to the engine.

const TYPED_ARRAY = Object.getPrototypeOf(Uint8Array.prototype);

/** Each with the position of its argument for the locale. @type {[any, string, number][]} */
const METHODS = [
  [Date.prototype, 'toLocaleString', 0],
  [Date.prototype, 'toLocaleDateString', 0],
  [Date.prototype, 'toLocaleTimeString', 0],
  [Number.prototype, 'toLocaleString', 0],
  [BigInt.prototype, 'toLocaleString', 0],
  [Array.prototype, 'toLocaleString', 0],
  [TYPED_ARRAY, 'toLocaleString', 0],
  [String.prototype, 'localeCompare', 1],
  [String.prototype, 'toLocaleLowerCase', 0],
  [String.prototype, 'toLocaleUpperCase', 0],
];

/** The languages whose letters have other cases than in all others. */
const OWN_CASES = /(^|,)(az|el|hy|lt|tr)\b/i;

/** @param {string} name @param {unknown[]} values The locale and the options. */
function isIgnored(name, [locale, options]) {
  if (name.endsWith('Case')) return OWN_CASES.test(String(locale));
  const isDefault = locale === undefined || (Array.isArray(locale) && locale.length === 0);
  return !isDefault || Object.values(options ?? {}).some((value) => value !== undefined);
}

/** @param {() => boolean} applies Tests share the methods with code that does not run on a node. */
export function refuseLocales(applies) {
  for (const [prototype, name, position] of METHODS) {
    const original = prototype[name];
    /** @this {unknown} @param {unknown[]} values */
    function value(...values) {
      if (values.length > position && applies() && isIgnored(name, values.slice(position))) {
        throw new RangeError(`\`${name}\` cannot follow a locale, a time zone or options: an agent has no \`Intl\``);
      }
      return original.apply(this, values);
    }
    Object.defineProperty(prototype, name, { value, writable: true, configurable: true });
  }
}
