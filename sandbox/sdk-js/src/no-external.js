// Stands for the imports `http`, `models`, `parts` and `tasks` in a program that was built without them.

export const fetch = undefined;
export const complete = undefined;
export const start = undefined;
export const nextPiece = undefined;
export const close = undefined;
export const setOptions = undefined;
export const embed = undefined;
export const sendNow = undefined;
export const waitAny = undefined;
export const cancel = undefined;
export const promiseUrl = undefined;
