// `cargo xtask lint` installs ESLint, and sets NODE_PATH so that this file finds it.
"use strict";

const { recommended } = require("@eslint/js").configs;

const GLOBALS = ["__dirname", "clearTimeout", "console", "fetch", "setTimeout"];

module.exports = [
  recommended,
  {
    languageOptions: { globals: Object.fromEntries(GLOBALS.map((name) => [name, "readonly"])) },
    rules: { eqeqeq: "error", "no-var": "error", "prefer-const": "error" },
  },
  { files: ["**/*.js"], languageOptions: { sourceType: "commonjs" } },
];
