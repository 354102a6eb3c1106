import js from "@eslint/js";
import globals from "globals";

// Tools and tests run in Node.js, and the product's scripts in a browser.
const tools = ["**/{.ci,benches,docs,fuzz,tests}/**"];

export default [
  js.configs.recommended,
  { files: tools.map((folder) => `${folder}/*.{js,cjs,mjs}`), languageOptions: { globals: globals.node } },
  { ignores: tools, languageOptions: { globals: globals.browser } },
];
