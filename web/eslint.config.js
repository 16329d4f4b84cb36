import js from "@eslint/js";
import globals from "globals";

export default [
  { ignores: ["**/node_modules/", "client/dist/"] },
  js.configs.recommended,
  {
    files: ["**/*.{js,jsx}"],
    languageOptions: { globals: { ...globals.browser }, parserOptions: { ecmaFeatures: { jsx: true } } },
    rules: {
      complexity: ["error", 20],
      eqeqeq: "error",
      "max-lines": ["error", 300],
      "max-lines-per-function": ["error", 60],
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-restricted-properties": [
        "error",
        ...["compile", "instantiate"].map((property) => ({ object: "WebAssembly", property, message: "It may never settle in a Worker of WebKit; use the constructor." })),
        { property: "innerHTML", message: "Untrusted text must not be parsed as HTML, and the page's CSP forbids it." },
        { property: "outerHTML", message: "Untrusted text must not be parsed as HTML, and the page's CSP forbids it." },
      ],
      "no-restricted-syntax": [
        "error",
        { selector: "JSXAttribute[name.name='dangerouslySetInnerHTML']", message: "Untrusted text must not be parsed as HTML." },
      ],
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  { files: ["**/*.test.js", "**/*.config.js", "licenses.js", "*/tools/**", "*/test/**"], languageOptions: { globals: { ...globals.node } } },
  { files: ["phone/public/*.js"], languageOptions: { ecmaVersion: 5, sourceType: "script" } },
  { files: ["**/*.test.js"], rules: { "max-lines-per-function": "off", "no-restricted-properties": "off" } },
];
