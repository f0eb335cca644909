// The scripted answers of a server, a model or a tool.

/**
 * A function that gives the answers in order, and then the last one again. It calls a function with the request, and
 * throws an error.
 * @template Q, A
 * @param {(A | ((request: Q) => A))[]} answers
 * @returns {(request: Q) => Exclude<A, Error>}
 */
export function script(answers) {
  if (answers.length === 0) throw new TypeError('expected at least one answer');
  let used = 0;
  return (request) => {
    const next = answers[Math.min(used++, answers.length - 1)];
    const answer = next instanceof Function ? next(request) : next;
    if (answer instanceof Error) throw answer;
    return /** @type {Exclude<A, Error>} */ (answer);
  };
}
