/** The worker needs the application's `NODE_OPTIONS` for TLS and DNS, but none of its modules. */

/** As Node splits them: at spaces outside of double quotes. */
const WORDS = /(?:"(?:\\.|[^"\\])*"|[^ "])+/gs;

/** The options that load a module, or would make the worker's source one. Each has a value. */
const MODULE_OPTIONS = new Set([
  "-r",
  "--require",
  "--import",
  "--loader",
  "--experimental-loader",
  "--experimental-default-type",
  "--input-type",
]);

/**
 * Calls `start` while `NODE_OPTIONS` loads no module. A worker's `env` cannot do that, because Node
 * refuses it if it has an option of the whole process, such as `--use-openssl-ca`.
 */
export function withoutPreloads<T>(start: () => T): T {
  const options = process.env.NODE_OPTIONS;
  if (options === undefined) return start();
  process.env.NODE_OPTIONS = dropModules(options);
  try {
    return start();
  } finally {
    process.env.NODE_OPTIONS = options;
  }
}

function dropModules(options: string): string {
  const kept = [];
  const words = options.matchAll(WORDS);
  for (const [word] of words) {
    const [name = "", value] = word.replaceAll('"', "").replaceAll("_", "-").split("=");
    if (!MODULE_OPTIONS.has(name)) kept.push(word);
    else if (value === undefined) words.next();
  }
  return kept.join(" ");
}
