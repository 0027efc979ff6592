import js from "@eslint/js";

export default [js.configs.recommended, {
  files: ["*.js"],
  languageOptions: { sourceType: "script" },
  rules: {
    // The files share one scope, whose names TypeScript checks.
    "no-undef": "off",
    "no-unused-vars": ["error", { vars: "local" }],
    "eqeqeq": "error",
    "max-len": ["error", 100],
    "max-lines-per-function": ["error", 70],
  },
}];
