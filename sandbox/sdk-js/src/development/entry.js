// The entry of the source that a program of `caxton agent dev` carries: hands the author's module to load.js.

/// <reference path="../contract.d.ts" />

import program, * as exported from 'caxton-program';

Object.assign(globalThis, {
  caxtonProgram: {
    [Symbol.toStringTag]: 'Module',
    default: program,
    stateFormat: exported.stateFormat,
    migrate: exported.migrate,
  },
});
