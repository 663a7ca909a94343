// The rules of `new_code.py eslint`. This is CommonJS, because only require() looks in NODE_PATH.
const js = require("@eslint/js");
const globals = require("globals");
const typescript = require("typescript-eslint");

module.exports = [
    js.configs.recommended,
    ...typescript.configs.recommended.map(config => ({...config, files: ["**/*.ts"]})),
    {ignores: ["src/dashboard/**"], languageOptions: {globals: globals.node}},
    {files: ["src/dashboard/**"], languageOptions: {globals: globals.browser}},
];
