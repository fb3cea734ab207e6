// Writes dist/: the package for `import` and for `require`, each with the worker's code inside.

import { copyFileSync, rmSync, writeFileSync } from "node:fs";

import { buildSync } from "esbuild";

/** @type {import("esbuild").BuildOptions} */
const common = { bundle: true, platform: "node", target: "node26" };

const [worker] = buildSync({
  ...common,
  entryPoints: ["src/worker/main.ts"],
  write: false,
}).outputFiles;
const index = {
  ...common,
  entryPoints: ["src/index.ts"],
  define: { WORKER_SOURCE: JSON.stringify(worker?.text) },
};

rmSync("dist", { recursive: true, force: true });
buildSync({ ...index, format: "cjs", outfile: "dist/index.js" });
buildSync({ ...index, format: "esm", outfile: "dist/index.mjs" });
writeFileSync("dist/index.d.mts", 'export * from "./index.js";\n');
for (const licence of ["LICENSE-APACHE", "LICENSE-MIT"]) {
  copyFileSync(`../${licence}`, `dist/${licence}`);
}
