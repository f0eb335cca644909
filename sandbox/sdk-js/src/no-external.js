// Stands for the imports `http`, `models` and `parts` in a program that was built without them.

export const fetch = undefined;
export const complete = undefined;
export const start = undefined;
export const nextPiece = undefined;
export const close = undefined;
export const sendNow = undefined;
