// Lints the status page of lockd, which has no tools of its own. Run it from the repository's root.
import js from "@eslint/js";
import { defineConfig } from "eslint/config";

const BROWSER = `AbortController AbortSignal Node ResizeObserver URL URLSearchParams document fetch
  getSelection innerHeight location setTimeout window`;

export default defineConfig(js.configs.recommended, {
  languageOptions: { globals: Object.fromEntries(BROWSER.split(/\s+/).map((it) => [it, false])) },
  rules: { "max-len": ["error", 100] },
});
