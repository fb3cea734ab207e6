/** The worker needs the application's `NODE_OPTIONS` for TLS and DNS, but none of its modules. */

/** As Node splits them: at spaces outside of double quotes. */
const WORDS = /(?:"(?:\\.|[^"\\])*"|[^ "])+/gs;

/** The options that load a module, or would make the worker's source one. */
const MODULE_OPTIONS = new Set([
  "-r",
  "--require",
  "--import",
  "--loader",
  "--experimental-loader",
  "--input-type",
]);

/**
 * Calls `start` with an environment whose `NODE_OPTIONS` loads no module.
 *
 * Node refuses a worker an option of the whole process, such as `--use-openssl-ca`, which applies
 * to it anyway. Those differ between versions, so each is dropped when an error names it.
 */
export function withoutPreloads<T>(start: (env: NodeJS.ProcessEnv) => T): T {
  let options = split(process.env.NODE_OPTIONS ?? "");
  options = options.filter((option) => !MODULE_OPTIONS.has(nameOf(option)));
  for (;;) {
    try {
      return start({ ...process.env, NODE_OPTIONS: options.join(" ") });
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      if (code !== "ERR_WORKER_INVALID_EXEC_ARGV" || options.length === 0) throw error;
      const refused = message.split(" ").map(nameOf);
      const rest = options.filter((option) => !refused.includes(nameOf(option)));
      options = rest.length < options.length ? rest : [];
    }
  }
}

/** Returns each option together with its value, which Node does not let begin with a dash. */
function split(text: string): string[] {
  const options: string[] = [];
  for (const [word] of text.matchAll(WORDS)) {
    options.push(/^"?-/.test(word) ? word : `${options.pop() ?? ""} ${word}`);
  }
  return options;
}

function nameOf(option: string): string {
  return option
    .replaceAll('"', "")
    .replaceAll("_", "-")
    .replace(/[= ].*/s, "");
}
