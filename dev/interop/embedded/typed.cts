// Shows that TypeScript finds the declarations from a CommonJS module.

import milena = require("milena");

export const stopped: Promise<void> = milena.start().then((cluster) => cluster.stop());
// @ts-expect-error The node count is a number.
void milena.start({ nodes: "3" });
